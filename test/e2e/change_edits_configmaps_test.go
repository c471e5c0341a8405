//go:build full

package e2e

import (
	"testing"
)

// TestChangedConfigMaps changes what running pods have read. Each subtest has applications of its own.
func TestChangedConfigMaps(t *testing.T) {
	t.Parallel()
	n := startNode(t)
	n.subtest("restart-on-change", func(t *testing.T) { testRestartOnChange(t, n) })
	n.subtest("a shared ConfigMap", func(t *testing.T) { testRollbackOfSharedObject(t, n) })
	n.subtest("a file and a chart", func(t *testing.T) { testEditedConfigRuns(t, n) })
}

// testEditedConfigRuns changes nothing but a ConfigMap, in a file and in a chart.
func testEditedConfigRuns(t *testing.T, n *node) {
	write := func(port string) {
		app := func(name string) string {
			return configMap(name, "PORT: '"+port+"'") + demoWorkload("Deployment", name, "", demoImage, "serve", "envFrom: [{configMapRef: {name: "+name+"}}]", "")
		}
		n.write("file.yaml", app("file"))
		n.write("chart.yaml", n.inlineChart("chart", app("chart")))
	}
	runs := func(port, rollouts string) {
		t.Helper()
		for _, name := range []string{"file", "chart"} {
			n.awaitOutput("kubectl exec deployment/"+name+" -- /demo env PORT", port)
			n.waitForApp(name)
			n.prints(rollouts, "get", "deployment", name, "-o", "jsonpath={.metadata.generation}")
		}
	}
	write("8001")
	runs("8001", "1")
	write("8002")
	runs("8002", "2")

	write("typo")
	n.awaitState("file", "RolledBack", "keeps exiting")
	n.awaitState("chart", "RolledBack", "keeps exiting")
	runs("8002", "4")
}
