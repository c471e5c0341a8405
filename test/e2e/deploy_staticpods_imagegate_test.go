//go:build full

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// TestEditWaitsForItsImage edits a static pod to an image that the node lacks.
func TestEditWaitsForItsImage(t *testing.T) {
	t.Parallel()
	const next = "holdfast.local/web:2"
	n := startNode(t)
	web := strings.Replace(demoPod("web", "serve", ""), "IfNotPresent", "Never", 1)
	n.write("web.yaml", web)
	before := containers(n.running("web-edge-1"))
	unchanged := func() {
		t.Helper()
		n.eventually("the edit is reported", n.hasProblem(manifest.ReasonImageUnavailable, "spec.containers[0].image", next))
		if got := containers(n.running("web-edge-1")); got != before {
			t.Fatalf("containers: got %q, want %q", got, before)
		}
	}

	n.write("web.yaml", strings.Replace(web, "holdfast.local/demo:latest", next, 1))
	unchanged()
	n.stopAgent()
	n.up()
	unchanged()

	if err := os.WriteFile(filepath.Join(n.root, "images", "web.tar"), demoArchive(t, next), 0o644); err != nil {
		t.Fatal(err)
	}
	n.eventually("the new version runs", func() error { return containsAll(n.running("web-edge-1").Spec.Containers[0].Image, next) })
}
