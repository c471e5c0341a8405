//go:build full

package localapi

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	apiextensionsclient "k8s.io/apiextensions-apiserver/pkg/client/clientset/clientset"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// With so short a retention, schemas are released between requests and during them.
func TestReleasedSchemas(t *testing.T) {
	s := start(t, func(cfg *Config) { cfg.SchemaRetention = time.Millisecond })
	t.Run("custom resources", func(t *testing.T) { testCustomResources(t, s) })
	t.Run("conversion webhook", func(t *testing.T) { testConversionWebhook(t, s) })
	t.Run("status", func(t *testing.T) { testCustomStatus(t, s) })
	t.Run("schema", func(t *testing.T) { testSchemaApplies(t, s) })
}

func testCustomStatus(t *testing.T, s *Server) {
	const group, count = "status.example.com", 60 // more than one page
	apply(t, s, "", `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.`+group+`},
		spec: {group: `+group+`, scope: Namespaced, names: {plural: widgets, kind: Widget}, versions: [{name: v1, served: true, storage: true,
		schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}`)
	set := func(i int, ready string) {
		applyEventually(t, s, "default", fmt.Sprintf(`{apiVersion: %s/v1, kind: Widget, metadata: {name: w%d},
			status: {conditions: [{type: Ready, status: %q}]}}`, group, i, ready))
	}
	expectUnready := func(want int) {
		t.Helper()
		if got, err := s.CustomResources(t.Context()); err != nil || len(got) != want {
			t.Errorf("got %d resources and %v, want %d", len(got), err, want)
		}
	}
	for i := range count {
		set(i, "False")
	}
	expectUnready(count)
	set(0, "True")
	expectUnready(count - 1)
	if err := widgets(s, group, "v1", "default").Delete(t.Context(), "w1", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	expectUnready(count - 2)
}

func testSchemaApplies(t *testing.T, s *Server) {
	const ns, group = "default", "released.example.com"
	const ports = `ports: {type: array, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name],
		items: {type: object, required: [name], properties: {name: {type: string}}}}`
	const size = `size: {type: integer, x-kubernetes-validations: [{rule: "self < 10", message: too large}]}`
	widget := func(spec string) string {
		return fmt.Sprintf(`{apiVersion: %s/v1, kind: Widget, metadata: {name: w, finalizers: [example.com/hold]}, spec: {%s}}`, group, spec)
	}
	client := widgets(s, group, "v1", ns)
	crds := apiextensionsclient.NewForConfigOrDie(s.AdminConfig()).ApiextensionsV1().CustomResourceDefinitions()
	apply(t, s, "", widgetCRD(group, size+", "+ports))
	applyEventually(t, s, ns, widget("size: 1, ports: [{name: a}]"))

	crd, err := crds.Get(t.Context(), "widgets."+group, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if crd.Generation != 1 || len(crd.Spec.Versions[0].Schema.OpenAPIV3Schema.Properties["spec"].Properties) != 2 {
		t.Errorf("the status updates changed the definition: %+v", crd)
	}
	if _, err := tryApply(t, s.AdminConfig(), ns, widget("size: 10")); err == nil || !strings.Contains(err.Error(), "too large") {
		t.Errorf("got %v, want the rule's message", err)
	}

	events, err := client.Watch(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer events.Stop()
	if event := <-events.ResultChan(); event.Type != watch.Added {
		t.Fatalf("got %+v, want the existing object", event)
	}
	storages := s.api.Load().storages
	testkit.Until(t, "only the shared handler's storage", func() bool {
		storages.mu.Lock()
		defer storages.mu.Unlock()
		count := 0
		for r := range storages.open {
			if r.resource.Group == group {
				count++
			}
		}
		return count == 1
	})
	// The watch survives the release, and a second manager's item is merged by its key.
	patch := fmt.Sprintf(`{apiVersion: %s/v1, kind: Widget, spec: {ports: [{name: b}]}}`, group)
	if _, err := client.Patch(t.Context(), "w", types.ApplyYAMLPatchType, []byte(patch), metav1.PatchOptions{FieldManager: "other"}); err != nil {
		t.Fatal(err)
	}
	event := <-events.ResultChan()
	changed, ok := event.Object.(*unstructured.Unstructured)
	if !ok {
		t.Fatalf("got %+v, want the changed object", event)
	}
	both := []any{map[string]any{"name": "a"}, map[string]any{"name": "b"}}
	if diff := cmp.Diff(map[string]any{"size": int64(1), "ports": both}, changed.Object["spec"]); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}

	// Reads prune and default a stored object by the current schema.
	apply(t, s, "", widgetCRD(group, size+", color: {type: string, default: red}"))
	testkit.Eventually(t, "the new schema", func() error {
		list, err := client.List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		if diff := cmp.Diff(map[string]any{"size": int64(1), "color": "red"}, list.Items[0].Object["spec"]); diff != "" {
			return fmt.Errorf("-want +got:\n%s", diff)
		}
		return nil
	})

	// A terminating definition accepts no new object, and waits for the finalizers of its objects.
	if err := crds.Delete(t.Context(), crd.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Until(t, "the object's deletion timestamp", func() bool {
		w, err := client.Get(t.Context(), "w", metav1.GetOptions{})
		return err == nil && w.GetDeletionTimestamp() != nil
	})
	late := fmt.Sprintf(`{apiVersion: %s/v1, kind: Widget, metadata: {name: late}}`, group)
	if _, err := tryApply(t, s.AdminConfig(), ns, late); err == nil || !strings.Contains(err.Error(), "terminating") {
		t.Errorf("got %v, want a rejection by the terminating definition", err)
	}
	if _, err := client.Patch(t.Context(), "w", types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	waitForDeletion(t, "the definition", func() error {
		_, err := crds.Get(t.Context(), crd.Name, metav1.GetOptions{})
		return err
	})
}
