package e2e

import (
	"strings"
	"testing"
)

// TestRevisions breaks an application in a file, and one in a chart.
func TestRevisions(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	write := func(container, extra string) {
		app := func(name string) string {
			return annotated(demoWorkload("Deployment", name, "strategy: {type: Recreate}", demoImage, "serve", container, ""), "holdfast.dev/progress-deadline: 5s")
		}
		n.write("file.yaml", app("file"))
		n.write("chart.yaml", n.inlineChart("chart", app("chart")+extra))
	}
	write("", "")
	n.waitForApp("file")
	n.waitForApp("chart")

	// The API compresses an object of this size, which Helm's rollback must delete.
	write("command: [/absent]", "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: large}, data: {k: '{{ repeat 200000 `x` }}'}}\n")
	for _, name := range []string{"file", "chart"} {
		n.awaitState(name, "RolledBack", "Deployment default/"+name)
		n.waitForApp(name, "Command:[]")
	}
	if got := n.kubectl("get", "configmaps"); strings.Contains(got, "large") {
		t.Errorf("an object of the failed revision is left:\n%s", got)
	}
}
