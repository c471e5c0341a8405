package kubeapi_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi/kubeapitest"
)

// echo rejects every request with a Status whose message describes the request.
func echo(t *testing.T) *rest.Config {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusConflict)
		fmt.Fprintf(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"AlreadyExists","message":%q}`,
			fmt.Sprintf("%s %s %v %x", r.Method, r.URL, r.Header, body))
	}))
	t.Cleanup(server.Close)
	return &rest.Config{Host: server.URL, BearerToken: "token", QPS: -1}
}

func TestSameRequestsAsTheClientset(t *testing.T) {
	config := echo(t)
	client, err := kubeapi.New(config)
	if err != nil {
		t.Fatal(err)
	}
	reference := kubeapitest.Client(kubernetes.NewForConfigOrDie(config))
	for field := range reflect.TypeFor[kubeapi.Client]().Fields() {
		if field.Name == "ServerVersion" {
			continue // it is no resource
		}
		got, want := resource(client, field.Name), resource(reference, field.Name)
		for method := range want.Type().Methods() {
			t.Run(field.Name+"."+method.Name, func(t *testing.T) {
				got, want := call(t.Context(), got.Method(method.Index)), call(t.Context(), want.Method(method.Index))
				if !apierrors.IsAlreadyExists(got) || got.Error() != want.Error() {
					t.Errorf("sent %v\nwant %v", got, want)
				}
			})
		}
	}
}

func TestServerVersionErrorHasStatus(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	client, err := kubeapi.New(&rest.Config{Host: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	_, err = client.ServerVersion(t.Context())
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "403 Forbidden") {
		t.Errorf("got %v, want an error that names status 403", err)
	}
}

func resource(c *kubeapi.Client, name string) reflect.Value {
	field := reflect.ValueOf(*c).FieldByName(name)
	if field.Kind() == reflect.Func {
		return field.Call([]reflect.Value{reflect.ValueOf("shop")})[0]
	}
	return field
}

// call calls a method with arguments that are visible in its request.
func call(ctx context.Context, method reflect.Value) error {
	args := []reflect.Value{reflect.ValueOf(ctx)}
	for i := 1; i < method.Type().NumIn(); i++ {
		arg := reflect.New(method.Type().In(i)).Elem()
		switch arg.Interface().(type) {
		case metav1.Object:
			arg = reflect.New(arg.Type().Elem())
			arg.Interface().(metav1.Object).SetName("web")
		case string, []string:
			arg = reflect.ValueOf("web")
		case metav1.ListOptions:
			arg = reflect.ValueOf(metav1.ListOptions{FieldSelector: "a=b", SendInitialEvents: new(true)})
		case metav1.CreateOptions:
			arg = reflect.ValueOf(metav1.CreateOptions{FieldManager: "kubelet"})
		}
		args = append(args, arg)
	}
	results := method.Call(args)
	err, _ := reflect.TypeAssert[error](results[len(results)-1])
	return err
}

func TestGroupsShareTheRateLimit(t *testing.T) {
	config := echo(t)
	config.QPS = 1e-6
	if _, err := kubeapi.New(config); err == nil {
		t.Error("a limit without a burst, which lets nothing through, was accepted")
	}
	config.Burst = 1
	client, err := kubeapi.New(config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	if _, err := client.Nodes.Get(ctx, "n", metav1.GetOptions{}); !apierrors.IsAlreadyExists(err) {
		t.Errorf("first request: %v, want it sent", err)
	}
	if _, err := client.CSINodes.Get(ctx, "n", metav1.GetOptions{}); !strings.Contains(fmt.Sprint(err), "rate limiter") {
		t.Errorf("second request: %v, want it throttled", err)
	}
}
