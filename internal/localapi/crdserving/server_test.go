package crdserving

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/rest"
)

const name = "widgets.example.com"

func widgetCRD(property string) *apiextensionsv1.CustomResourceDefinition {
	schema := &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: &apiextensionsv1.JSONSchemaProps{
		Type: "object", Properties: map[string]apiextensionsv1.JSONSchemaProps{property: {Type: "string"}},
	}}
	return &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: name, UID: "1", Generation: 2},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group:    "example.com",
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{Name: "v1", Served: true, Schema: schema}, {Name: "v2", Schema: schema}},
		},
	}
}

func TestExtractSchemas(t *testing.T) {
	s := &Server{definitions: map[string]*Definition{}}
	extract := func(crd *apiextensionsv1.CustomResourceDefinition) *Definition {
		t.Helper()
		if _, err := s.extractSchemas(crd); err != nil {
			t.Fatal(err)
		}
		return s.definition(name)
	}
	crd := widgetCRD("size")
	first := extract(crd)
	if strings.Contains(crd.String(), "size") {
		t.Errorf("the informer's object has the schema: %v", crd)
	}
	if extract(crd) != first || extract(widgetCRD("size")) != first {
		t.Error("an unchanged object gave a new Definition")
	}
	unpacked, err := first.Unpack()
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(widgetCRD("size").Spec, unpacked.Spec); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}

	// After a restore, a UID and a generation can recur with other content.
	if extract(widgetCRD("color")).Digest == first.Digest {
		t.Error("two schemas have the same digest")
	}

	recreated := widgetCRD("color")
	recreated.UID = "2"
	extract(recreated)
	if s.forget(crd); s.definition(name) == nil {
		t.Error("the deletion of its predecessor removed the Definition")
	}
	if s.forget(recreated); s.definition(name) != nil {
		t.Error("a deleted Definition is retained")
	}
}

func TestSharedHandlerGetsNoWrites(t *testing.T) {
	s := &Server{notFound: http.NotFoundHandler()}
	handler := s.routeWrites(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	for verb, shared := range map[string]bool{
		"get": true, "list": true, "watch": true,
		"create": false, "update": false, "patch": false, "delete": false, "deletecollection": false, "": false,
	} {
		ctx := request.WithRequestInfo(t.Context(), &request.RequestInfo{IsResourceRequest: true, APIGroup: "example.com", Resource: "widgets", Verb: verb})
		response := httptest.NewRecorder()
		handler.ServeHTTP(response, httptest.NewRequestWithContext(ctx, http.MethodGet, "/", http.NoBody))
		if got := response.Code == http.StatusOK; got != shared {
			t.Errorf("%q: served by the shared handler: got %t, want %t", verb, got, shared)
		}
	}
}

func TestStatusResponsesHaveNoSchemas(t *testing.T) {
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client reports a broken response
		w.Header().Set("Content-Type", runtime.ContentTypeProtobuf)
		_, _ = w.Write(body)
	}))
	defer echo.Close()
	config := &rest.Config{Host: echo.URL, ContentConfig: rest.ContentConfig{ContentType: runtime.ContentTypeProtobuf}}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return statusTransport{next} })
	client := apiextensionsclient.NewForConfigOrDie(config).ApiextensionsV1().CustomResourceDefinitions()

	got, err := client.UpdateStatus(t.Context(), widgetCRD("size"), metav1.UpdateOptions{})
	if err != nil || got.Name != name || got.Spec.Versions[0].Schema != nil {
		t.Errorf("status update: got %v, %v; want the object without schemas", got, err)
	}
	got, err = client.Update(t.Context(), widgetCRD("size"), metav1.UpdateOptions{})
	if err != nil || got.Spec.Versions[0].Schema == nil {
		t.Errorf("update: got %v, %v; want the whole object", got, err)
	}
}
