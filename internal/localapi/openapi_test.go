//go:build full

package localapi

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/emicklei/go-restful/v3"
	openapiv2 "github.com/google/gnostic-models/openapiv2"
	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiextensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	"k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/server/mux"
	"k8s.io/apiserver/pkg/server/routes"
	"k8s.io/kube-openapi/pkg/handler"
	"k8s.io/kube-openapi/pkg/handler3"
	"k8s.io/kube-openapi/pkg/spec3"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// upstreamOpenAPI serves the documents as upstream's servers build and merge them.
func upstreamOpenAPI(t *testing.T, services []*restful.WebService, crds []apiextensionsv1.CustomResourceDefinition) http.Handler {
	t.Helper()
	container, paths := restful.NewContainer(), mux.NewPathRecorderMux("test")
	for _, service := range services {
		container.Add(service)
	}
	installer := routes.OpenAPI{Config: openAPIV2Config(), V3Config: openAPIV3Config()}
	serviceV2, static := installer.InstallV2(container, paths)
	serviceV3 := installer.InstallV3(container, paths)

	var allV2 []*spec.Swagger
	allV3 := map[string][]*spec3.OpenAPI{}
	for _, crd := range crds {
		for _, v := range crd.Spec.Versions {
			if !v.Served {
				continue
			}
			v2, err := builder.BuildOpenAPIV2(&crd, v.Name, builder.Options{V2: true, IncludeSelectableFields: true})
			if err != nil {
				t.Fatal(err)
			}
			v2.Definitions = handler.PruneDefaults(v2.Definitions)
			v3, err := builder.BuildOpenAPIV3(&crd, v.Name, builder.Options{IncludeSelectableFields: true})
			if err != nil {
				t.Fatal(err)
			}
			path := "apis/" + crd.Spec.Group + "/" + v.Name
			allV2, allV3[path] = append(allV2, v2), append(allV3[path], v3)
		}
	}
	// The one difference: with any custom resource, upstream also lists DeleteOptions as a kind of
	// groups that client-go knows and this server does not serve.
	deleteOptions := static.Definitions["io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions"].Extensions
	defer maps.Copy(deleteOptions, maps.Clone(deleteOptions))
	mergedV2, err := builder.MergeSpecs(static, allV2...)
	if err != nil {
		t.Fatal(err)
	}
	if err := serviceV2.UpdateSpec(mergedV2); err != nil {
		t.Fatal(err)
	}
	for path, documents := range allV3 {
		merged, err := builder.MergeSpecsV3(documents...)
		if err != nil {
			t.Fatal(err)
		}
		serviceV3.UpdateGroupVersion(path, merged)
	}
	return paths
}

func TestOpenAPIEqualsUpstream(t *testing.T) {
	const group, protobufV2 = "docs.example.com", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"
	s := start(t, func(cfg *Config) { cfg.OpenAPIDir = t.TempDir() })
	apply(t, s, "", widgetCRD(group, `size: {type: integer, default: 3, description: "<b> & \u00e9"}, port: {x-kubernetes-int-or-string: true}`))
	apply(t, s, "", `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: gadgets.`+group+`},
		spec: {group: `+group+`, scope: Cluster, names: {plural: gadgets, kind: Gadget}, versions: [
		{name: v1, served: true, storage: true, selectableFields: [{jsonPath: .color}],
			subresources: {status: {}, scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas}},
			schema: {openAPIV3Schema: {type: object, properties: {color: {type: string, nullable: true, enum: [red]}}}}},
		{name: v2, served: true, storage: false, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}},
		{name: v3, served: false, storage: false, schema: {openAPIV3Schema: {type: object}}}]}}`)
	client := clientFor(t, s.AdminConfig()).RESTClient()
	ours := func(path, accept string) []byte {
		data, err := client.Get().RequestURI(path).SetHeader("Accept", accept).DoRaw(t.Context())
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		return data
	}
	testkit.Until(t, "both definitions", func() bool {
		document := string(ours("/openapi/v2", "application/json"))
		return strings.Contains(document, "v1.Widget") && strings.Contains(document, "v1.Gadget")
	})
	crds, err := apiextensionsclient.NewForConfigOrDie(s.AdminConfig()).ApiextensionsV1().CustomResourceDefinitions().List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	reference := upstreamOpenAPI(t, s.api.Load().routes, crds.Items)
	upstream := func(path, accept string) []byte {
		request, response := httptest.NewRequest(http.MethodGet, path, http.NoBody), httptest.NewRecorder()
		request.Header.Set("Accept", accept)
		reference.ServeHTTP(response, request)
		return response.Body.Bytes()
	}
	compareJSON := func(path string) {
		got, want := decodeJSON[any](t, ours(path, "application/json")), decodeJSON[any](t, upstream(path, "application/json"))
		if diff := gocmp.Diff(want, got); diff != "" {
			t.Errorf("%s -want +got:\n%.4000s", path, diff)
		}
	}

	compareJSON("/openapi/v2")
	if !proto.Equal(sortedV2(t, ours("/openapi/v2", protobufV2)), sortedV2(t, upstream("/openapi/v2", protobufV2))) {
		t.Error("/openapi/v2 differs in protobuf")
	}
	names := func(index []byte) []string {
		return slices.Sorted(maps.Keys(decodeJSON[handler3.OpenAPIV3Discovery](t, index).Paths))
	}
	want := names(upstream("/openapi/v3", "application/json"))
	if diff := gocmp.Diff(want, names(ours("/openapi/v3", "application/json"))); diff != "" {
		t.Fatalf("index -want +got:\n%s", diff)
	}
	for _, name := range want {
		compareJSON("/openapi/v3/" + name)
	}
	const path, protobufV3 = "/openapi/v3/apis/" + group + "/v1", "application/com.github.proto-openapi.spec.v3.v1.0+protobuf"
	if !slices.Equal(ours(path, protobufV3), upstream(path, protobufV3)) {
		t.Errorf("%s differs in protobuf", path)
	}
}

func decodeJSON[T any](t *testing.T, data []byte) (value T) {
	t.Helper()
	if err := json.Unmarshal(data, &value); err != nil {
		t.Fatal(err)
	}
	return value
}

// sortedV2 decodes a document, and sorts the lists that stand for JSON objects.
func sortedV2(t *testing.T, data []byte) *openapiv2.Document {
	t.Helper()
	var d openapiv2.Document
	if err := proto.Unmarshal(data, &d); err != nil {
		t.Fatal(err)
	}
	sortByName(d.GetDefinitions().GetAdditionalProperties())
	sortByName(d.GetParameters().GetAdditionalProperties())
	sortByName(d.GetPaths().GetPath())
	return &d
}

func sortByName[T interface{ GetName() string }](list []T) {
	slices.SortFunc(list, func(a, b T) int { return cmp.Compare(a.GetName(), b.GetName()) })
}
