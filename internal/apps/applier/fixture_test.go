package applier_test

import (
	"fmt"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/jsonpath"
	"sigs.k8s.io/yaml"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A cluster is another client of the API. It names an object of its namespace,
// or a cluster-scoped one, as kubectl does: "deployments.apps/web".
type cluster struct {
	t         *testing.T
	client    dynamic.Interface
	namespace string
}

func newCluster(t *testing.T, cfg *rest.Config) cluster {
	return cluster{t, dynamic.NewForConfigOrDie(cfg), "default"}
}

func (c cluster) resource(object string) (client dynamic.ResourceInterface, name string) {
	resource, name, _ := strings.Cut(object, "/")
	gvr := schema.ParseGroupResource(resource).WithVersion("v1")
	switch gvr.Resource {
	case "persistentvolumes", "namespaces", "validatingwebhookconfigurations", "clusterroles", "customresourcedefinitions", "apiservices":
		return c.client.Resource(gvr), name
	default:
		return c.client.Resource(gvr).Namespace(c.namespace), name
	}
}

// field evaluates a JSONPath expression on an object or a list. It returns "absent" for a missing object.
func (c cluster) field(object, path string) string {
	client, name := c.resource(object)
	var obj runtime.Unstructured
	var err error
	if name == "" {
		obj, err = client.List(c.t.Context(), metav1.ListOptions{})
	} else {
		obj, err = client.Get(c.t.Context(), name, metav1.GetOptions{})
	}
	if apierrors.IsNotFound(err) {
		return "absent"
	} else if err != nil {
		return err.Error()
	}
	parser := jsonpath.New("").AllowMissingKeys(true)
	var out strings.Builder
	if err := parser.Parse(path); err != nil {
		c.t.Fatal(err)
	}
	if err := parser.Execute(&out, obj.UnstructuredContent()); err != nil {
		c.t.Fatal(err)
	}
	return out.String()
}

// await waits until a field has a value.
func (c cluster) await(object, path, want string) {
	c.t.Helper()
	testkit.Eventually(c.t, object+" "+path, func() error {
		if got := c.field(object, path); got != want {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
}

// identity changes when an object is deleted or replaced.
const identity = "{.metadata.uid}{.metadata.deletionTimestamp}"

// awaitPresent waits until an object exists, and returns its identity.
func (c cluster) awaitPresent(object string) string {
	c.t.Helper()
	c.await(object, "present{.metadata.deletionTimestamp}", "present")
	return c.field(object, identity)
}

func (c cluster) awaitAbsent(object string) {
	c.t.Helper()
	c.await(object, identity, "absent")
}

func (c cluster) want(object, path, want string) {
	c.t.Helper()
	if got := c.field(object, path); got != want {
		c.t.Errorf("%s %s: got %q, want %q", object, path, got, want)
	}
}

func (c cluster) create(resource, text string) {
	c.t.Helper()
	var obj unstructured.Unstructured
	if err := obj.UnmarshalJSON(must(yaml.YAMLToJSON([]byte(text)))); err != nil {
		c.t.Fatal(err)
	}
	client, _ := c.resource(resource)
	// The API releases the node port of a deleted Service only after the object is gone.
	eventually(c.t, func() string {
		if _, err := client.Create(c.t.Context(), &obj, metav1.CreateOptions{FieldManager: "operator"}); err != nil {
			return err.Error()
		}
		return ""
	})
}

// patch sends a strategic merge patch, written in YAML, as the field manager "operator".
func (c cluster) patch(object, patch string, subresource ...string) {
	c.t.Helper()
	client, name := c.resource(object)
	data := must(yaml.YAMLToJSON([]byte(patch)))
	if _, err := client.Patch(c.t.Context(), name, types.StrategicMergePatchType, data, metav1.PatchOptions{FieldManager: "operator"}, subresource...); err != nil {
		c.t.Fatal(err)
	}
}

func (c cluster) delete(object string) {
	c.t.Helper()
	client, name := c.resource(object)
	opts := metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)}
	if err := client.Delete(c.t.Context(), name, opts); err != nil {
		c.t.Fatal(err)
	}
}

// ownedBy returns the metadata that makes an object a dependent of owner.
func (c cluster) ownedBy(owner string) string {
	return "ownerReferences: [{" + c.field(owner, "apiVersion: {.apiVersion}, kind: {.kind}, name: {.metadata.name}, uid: '{.metadata.uid}'") + "}]"
}

// provision creates a volume for a claim of the class "fast" and waits until they are bound.
func (c cluster) provision(claim, policy string) {
	c.t.Helper()
	c.create("persistentvolumes", fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolume, metadata: {name: %[1]s}, spec: {
  storageClassName: fast, capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv/%[1]s},
  claimRef: {namespace: default, name: %[1]s}, persistentVolumeReclaimPolicy: %[2]s}}`, claim, policy))
	c.await("persistentvolumeclaims/"+claim, "{.status.phase}", "Bound")
}

const claimSpec = "spec: {storageClassName: fast, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}"

func claim(name, meta string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s, %s}, %s}\n", name, meta, claimSpec)
}

func statefulSet(name, meta string) string {
	return fmt.Sprintf(`---
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: %[1]s, %[2]s}, spec: {
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}, selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: db}]}},
  volumeClaimTemplates: [{metadata: {name: v}, %[3]s}]}}
`, name, meta, claimSpec)
}

// awaitText waits until a reported list contains a text.
func awaitText(t *testing.T, list func() string, want string) {
	t.Helper()
	testkit.Eventually(t, "a report with "+want, func() error {
		if got := list(); !strings.Contains(got, want) {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})
}
