package applier_test

import (
	"path/filepath"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func configMap(name string) string {
	return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: " + name + "}}\n"
}

// backUp waits until an object exists, and returns it.
func (c cluster) backUp(object string) *unstructured.Unstructured {
	c.t.Helper()
	c.awaitPresent(object)
	client, name := c.resource(object)
	return must(client.Get(c.t.Context(), name, metav1.GetOptions{}))
}

// restore creates a copy of an object with its labels, annotations and managedFields, as Velero does. It returns
// the identity of the copy.
func (c cluster) restore(object string, saved *unstructured.Unstructured) string {
	c.t.Helper()
	client, name := c.resource(object)
	obj := saved.DeepCopy()
	obj.SetName(name)
	obj.SetUID("")
	obj.SetResourceVersion("")
	obj = must(client.Create(c.t.Context(), obj, metav1.CreateOptions{}))
	obj.SetManagedFields(saved.GetManagedFields())
	return string(must(client.Update(c.t.Context(), obj, metav1.UpdateOptions{})).GetUID())
}

// applyUnmarked applies a ConfigMap as releases before 0.7.0 did.
func (c cluster) applyUnmarked(name string) {
	c.t.Helper()
	client, _ := c.resource("configmaps")
	obj := &unstructured.Unstructured{Object: map[string]any{"apiVersion": "v1", "kind": "ConfigMap"}}
	obj.SetName(name)
	obj.SetLabels(map[string]string{applier.Label: applier.LabelValue})
	must(client.Apply(c.t.Context(), name, obj, metav1.ApplyOptions{FieldManager: applier.Manager}))
}

func TestCopiesAreNotPruned(t *testing.T) {
	_, cfg := api(t)

	t.Run("under another name, also after a restart without the state file", func(t *testing.T) {
		c, r := newCluster(t, cfg), start(t, cfg)
		r.update(docs(t, configMap("original")))
		copied := c.restore("configmaps/copy", c.backUp("configmaps/original"))
		r.awaitIdle(t)
		r.stop()

		r = start(t, cfg)
		r.update(nil)
		c.awaitAbsent("configmaps/original")
		r.awaitIdle(t)
		c.want("configmaps/copy", identity, copied)

		r.update(docs(t, configMap("copy")))
		r.awaitIdle(t)
		r.update(nil)
		c.awaitAbsent("configmaps/copy")
	})

	t.Run("on another node", func(t *testing.T) {
		start(t, cfg).update(docs(t, configMap("moved")))
		saved := newCluster(t, cfg).backUp("configmaps/moved")

		_, other := api(t)
		c, r := newCluster(t, other), start(t, other)
		copied := c.restore("configmaps/moved", saved)
		r.update(docs(t, configMap("marker")))
		c.awaitPresent("configmaps/marker")
		r.awaitIdle(t)
		c.want("configmaps/moved", identity, copied)
	})

	t.Run("from a backup that predates the upgrade", func(t *testing.T) {
		c, state := newCluster(t, cfg), filepath.Join(t.TempDir(), "applied.json")
		testkit.WriteFile(t, state, `{"version": 1, "documents": []}`)
		c.applyUnmarked("defined")
		c.applyUnmarked("retained")
		saved := c.backUp("configmaps/defined")

		r := startWithState(t, cfg, state)
		r.Update(applier.Desired{Documents: docs(t, configMap("defined")+configMap("marker"))})
		c.awaitPresent("configmaps/marker")
		r.awaitIdle(t)
		r.stop()
		copied := c.restore("configmaps/old-copy", saved)

		r = startWithState(t, cfg, state)
		r.update(nil)
		c.awaitAbsent("configmaps/defined")
		c.awaitAbsent("configmaps/retained")
		r.awaitIdle(t)
		c.want("configmaps/old-copy", identity, copied)
	})
}
