//go:build full

package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestPruningWarnings covers what status and diff say before an edit of the manifest directory costs something.
func TestPruningWarnings(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	const app = `{apiVersion: v1, kind: Pod, metadata: {name: app, namespace: shop}, spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],
  containers: [{name: c, image: "holdfast.local/demo:latest", args: [serve], volumeMounts: [{name: v, mountPath: /data}]}]}}
`
	n.kubectl("create", "namespace", "shop")
	n.kubectlIn("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}",
		"create", "--validate=false", "-f", "-")
	n.write("app.yaml", app)
	n.awaitOutput("kubectl -n shop get pod app-edge-1", "Running")

	// git has taken the file away, and has not finished.
	marker := filepath.Join(n.root, "manifests", ".git", "rebase-merge")
	if err := os.MkdirAll(marker, 0o755); err != nil {
		t.Fatal(err)
	}
	n.remove("app.yaml")
	n.awaitOutput("status -o json", "GitInProgress", "git rebase --abort")
	n.write("app.yaml", app)
	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	n.eventually("the warning ends", func() error {
		if out, _ := n.try("status", "-o", "json"); strings.Contains(out, "GitInProgress") {
			return errors.New(out)
		}
		return nil
	})

	// The namespace waits for the static pod, whose next edit would erase the data.
	n.kubectl("delete", "namespace", "shop", "--wait=false")
	n.awaitOutput("status -o json", "ClaimDeleting", "its data is erased as soon as its pod stops")
	edited := filepath.Join(t.TempDir(), "app.yaml")
	if err := os.WriteFile(edited, []byte(strings.Replace(app, "[serve]", "[sleep, forever]", 1)), 0o644); err != nil {
		t.Fatal(err)
	}
	n.awaitOutput("diff "+edited, "claim shop/data is being deleted", "data is erased by 1 change")
	n.remove("app.yaml")
	n.awaitOutput("kubectl get namespace shop", "NotFound")
}
