//go:build full

package e2e

import (
	"fmt"
	"strings"
	"testing"
)

// publishedApp returns an application whose LoadBalancer has a name and a port.
func publishedApp(app, service string, port int) string {
	return server(app, "", "") + fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, "+
		"spec: {type: LoadBalancer, selector: {app: %s}, ports: [{port: %d, targetPort: 8080}]}}\n", service, app, port)
}

func withHostPort(app string, port int) string {
	return server(app, fmt.Sprintf("ports: [{containerPort: 8080, hostPort: %d}]", port), "")
}

func TestEditTakesNoPortFromAnotherApplication(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	publish := func(app string, port int) { n.write(app+".yaml", publishedApp(app, app, port)) }
	publish("web", 81)
	publish("news", 82)
	n.awaitServer("web", 81)
	n.awaitServer("news", 82)
	n.holdfast("wait", "web")

	const conflict = "TCP port 82 of the host is already used by Service default/news"
	draft := t.TempDir() + "/wiki.yaml"
	writeFile(t, draft, withHostPort("wiki", 82)+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: wiki, namespace: prod}}\n")
	n.awaitOutput("diff "+draft, conflict, `namespace "prod" does not exist`)
	// A new application's Service is applied, and waits for its port.
	writeFile(t, draft, publishedApp("wiki", "wiki", 82))
	if out := n.wantResult("diff "+draft, 1, "Warning: ", conflict); strings.Contains(out, "Rejected:") {
		t.Errorf("want only a warning:\n%s", out)
	}
	n.write("wiki.yaml", withHostPort("wiki", 82))
	n.awaitState("wiki", "Held", conflict)
	n.remove("wiki.yaml")
	publish("web", 82)
	n.awaitState("web", "Held", conflict)
	n.awaitServer("web", 81)
	n.awaitServer("news", 82)

	// The two applications swap their ports.
	publish("news", 81)
	n.awaitServer("web", 82)
	n.awaitServer("news", 81)
	n.wantOutput(n.exits(1, "rollback", "web"), "already used by Service default/news")

	n.write("host.yaml", server("host", "", "hostNetwork: true"))
	n.awaitServer("", 8080)
	publish("web", 8080)
	n.awaitState("web", "Held", "already used by demo (process")

	// A stopped application retains its port, which "holdfast diff" knows too.
	n.write("wiki.yaml", withHostPort("wiki", 84))
	n.awaitServer("wiki", 84)
	n.holdfast("stop", "wiki")
	draft = t.TempDir() + "/blog.yaml"
	writeFile(t, draft, withHostPort("blog", 84))
	n.awaitOutput("diff "+draft, "already used by Deployment default/wiki")
	n.write("blog.yaml", withHostPort("blog", 84))
	n.awaitState("blog", "Held", "already used by Deployment default/wiki")
	n.holdfast("start", "wiki")
	n.awaitServer("wiki", 84)

	publish("blog", 85)
	n.remove("wiki.yaml")
	publish("web", 84)
	n.awaitServer("web", 84)
}

// The rivals here pass no check of an edit, as the objects of a new chart do not.
func TestPortStaysWithItsHolder(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	apply := func(text string) { n.kubectlIn(text, "apply", "-f", "-") }
	apply(publishedApp("older", "older", 80))
	n.awaitServer("older", 80)
	n.write("web.yaml", publishedApp("web", "web", 81))
	n.write("wiki.yaml", withHostPort("wiki", 82))
	n.write("shop.yaml", publishedApp("shop", "shop", 8080))
	holdersServe := func() {
		t.Helper()
		n.awaitServer("web", 81)
		n.awaitServer("wiki", 82)
		n.awaitServer("shop", 8080)
	}
	holdersServe()

	apply(publishedApp("older", "older", 81))
	apply(withHostPort("mapped", 81))
	apply(withHostPort("second", 82))
	apply(server("listener", "", "hostNetwork: true"))
	n.applyService("balanced", "type: LoadBalancer, selector: {app: older}, ports: [{port: 82, targetPort: 8080}]")
	n.write("static.yaml", servePod("static", "{containerPort: 8080, hostPort: 81}"))
	n.eventually("the rivals are reported", allOf(
		n.hasProblem("Service default/older", "already used by Service default/web"),
		n.hasWarning("Service default/shop", "no traffic reaches demo (process"),
		func() error {
			return containsAll(n.kubectl("get", "events"), "(TCP port 81 of the host is already used by Service default/web)", "NodePorts")
		},
	))
	holdersServe()

	n.kubectl("delete", "pod", "-l", "app=wiki")
	n.kubectl("delete", "service", "web")
	holdersServe()

	n.write("web.yaml", publishedApp("web", "renamed", 81))
	n.eventually("the renamed Service has the port", n.hasProblem("already used by Service default/renamed"))
	n.holdfast("stop", "wiki")
	n.reboot()
	n.up()
	n.eventually("a stopped application retains its port", n.hasProblem("already used by Deployment default/wiki"))
	n.awaitOutput("status", "Deployment default/wiki is stopped, but retains the port")
	n.holdfast("start", "wiki")
	holdersServe()

	n.remove("static.yaml")
	n.kubectl("delete", "service", "older", "balanced")
	n.remove("web.yaml")
	n.remove("wiki.yaml")
	n.awaitServer("mapped", 81)
	n.awaitServer("second", 82)
}

func TestApplicationsRotateTheirPorts(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	n.write("web.yaml", withHostPort("web", 81))
	n.write("news.yaml", publishedApp("news", "news", 82))
	n.write("wiki.yaml", withHostPort("wiki", 83))
	n.awaitServer("web", 81)
	n.awaitServer("news", 82)
	n.awaitServer("wiki", 83)

	n.write("web.yaml", withHostPort("web", 82))
	n.write("news.yaml", publishedApp("news", "news", 83))
	n.write("wiki.yaml", withHostPort("wiki", 81))
	n.awaitServer("web", 82)
	n.awaitServer("news", 83)
	n.awaitServer("wiki", 81)
}
