//go:build full

package e2e

import (
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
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

// TestDefaultsOnAnUpgradedNode checks that neither the default strategy nor restartOnChange restarts a container.
func TestDefaultsOnAnUpgradedNode(t *testing.T) {
	t.Parallel()
	forEachRelease(t, func(t *testing.T, released string) {
		database := func(name string) string {
			return demoWorkload("Deployment", name, "", demoImage, "serve", mountsData, hostData(t.TempDir()))
		}
		file, chart := database("file"), database("chart")
		host := newIsolatedHost(t)
		n := host.newNode(t)
		n.mustShell(released + " up --detach --node-name edge-1")
		in := n.openInstance()
		n.instances[in.ID] = in
		site := func(page string) {
			n.write("site.yaml", configMap("site", "page: "+page)+
				demoWorkload("Deployment", "site", recreate, demoImage, "serve", mountsData, "volumes: [{name: data, configMap: {name: site}}]"))
		}
		running := func() string { return n.waitForApp("file") + n.waitForApp("chart") + n.waitForApp("site") }
		n.write("file.yaml", file)
		n.write("chart.yaml", n.inlineChart("chart", chart))
		site("one")
		before := running()

		n.stopAgent()
		n.up()
		n.awaitStrategy("file", "Recreate")
		n.awaitStrategy("chart", "Recreate")
		site("two")
		n.awaitProblem(health.ConfigOutdated, "site")
		n.holdfast(append([]string{"restart", "--node-name", n.name}, host.configFlags(t, "restartOnChange: true")...)...)
		n.contains(string(n.awaitProblem(health.ConfigOutdated, "site").Hint), `"holdfast restart site"`)
		if got := running(); got != before {
			t.Errorf("containers: got %s, want %s", got, before)
		}

		n.repair(health.ConfigOutdated, "site")
		site("three")
		n.awaitOutput("kubectl get pods -l app=site -o yaml", "holdfast.dev/reconfigured-at")
	}, "v0.5.0")
}
