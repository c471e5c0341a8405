//go:build full

package deploy

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/browser"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/integration/joined"
)

// TestDashboardOfTwoNodes shows a cluster with Holdfast's metrics server in Chromium. A cluster has no report of a
// node, so the dashboard finds the problems itself.
func TestDashboardOfTwoNodes(t *testing.T) {
	const holdfast = "../../../bin/holdfast"
	testenv.Need(t, "kubectl", "chromium", holdfast)
	first := joined.Start(t, joined.Config{ControllerManager: []string{"--node-monitor-grace-period=30s", "--node-monitor-period=2s"}})
	first.RouteAPI()
	first.Import("../../../bin/images/" + metricsServer + ".tar")
	c := &cluster{Node: first, t: t, env: []string{"KUBECONFIG=" + first.Kubeconfig(), "KUBECACHEDIR=" + t.TempDir()}}
	defer c.explainFailure()
	server := c.run("kubectl kustomize", bases+"metrics-server")
	c.pipe(strings.Replace(server, "--metric-resolution=15s", "--history", 1), "kubectl apply -f -")
	c.rolledOut("--namespace=kube-system deployment/metrics-server")

	// The second node joins only now, because it has neither the server's image nor a route to the API.
	second := joined.Start(t, joined.Config{Name: "n2", Beside: first, Options: joined.Options{AllowFrom: []netip.Prefix{first.Instance.Subnet}}})
	web := joined.Pod("web", "serve")
	web.Spec.NodeName = first.Name
	first.Run(web)
	crash := joined.Pod("crash", "cat", "/absent")
	crash.Spec.NodeName = second.Name
	second.Create(crash)

	dashboard := browser.StartDashboard(t, holdfast, "dashboard", "--kubeconfig", first.Kubeconfig())
	tab := browser.Start(t)
	for _, page := range []struct {
		name, path string
		texts      []string
	}{
		{"overview", "", []string{"Nodes ready 2 of 2", "n1 Ready", "n2 Ready", "Pod default/crash", "/absent: no such file", "n1 in the last hour", "mean"}},
		{"second", "?node=n2", []string{"n2 in the last hour", "mean"}},
		{"pods", "pods", []string{"web default on n1 Running", "crash default on n2"}},
		{"pods-of-n1", "pods?node=n1", []string{"Pods 2 of 3 on n1"}},
		{"web", "pods/default/web", []string{"Node n1", "serving on", "mean"}},
		{"crash", "pods/default/crash", []string{"Node n2", "exited with code 1", "/absent: no such file"}},
		{"sources", "sources", []string{"Manifests are shown for a standalone node"}},
	} {
		tab.Open(t, dashboard.URL+page.path)
		tab.Shows(t, append(page.texts, "Live")...)
		if text := tab.Text(t); strings.Contains(text, "Cannot read") || strings.Contains(text, "shortage") {
			t.Errorf("%s has a notice or a mark: %s", page.name, text)
		}
		tab.Screenshot(t, page.name)
	}

	tab.Open(t, dashboard.URL)
	second.KillAgent()
	tab.Shows(t, "Nodes ready 1 of 2", "n2 NotReady", "Node n2", "NodeUnhealthy")
	tab.Screenshot(t, "node-down")
	second.StartAgent()
	tab.Shows(t, "Nodes ready 2 of 2")
}
