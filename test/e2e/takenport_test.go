//go:build full

package e2e

import (
	"fmt"
	"testing"
)

func TestEditTakesNoPortFromAnotherApplication(t *testing.T) {
	t.Parallel()
	n := newIsolatedHost(t).startNode(t)
	publish := func(app string, port int) {
		n.write(app+".yaml", server(app, "", "")+fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: %s}, "+
			"spec: {type: LoadBalancer, selector: {app: %[1]s}, ports: [{port: %d, targetPort: 8080}]}}\n", app, port))
	}
	serves := func(app string, port int) {
		n.eventually(fmt.Sprintf("%s serves port %d", app, port), func() error {
			out, _ := n.shell(fmt.Sprintf("curl -sS -m 5 --noproxy '*' 127.0.0.1:%d", port))
			return containsAll(out, "hello from "+app)
		})
	}
	publish("web", 81)
	serves("web", 81)
	publish("news", 82)
	serves("news", 82)
	n.holdfast("wait", "web")

	const conflict = "TCP port 82 of the host is already used by Service default/news"
	wiki, draft := server("wiki", "ports: [{containerPort: 8080, hostPort: 82}]", ""), t.TempDir()+"/wiki.yaml"
	writeFile(t, draft, wiki+"---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: wiki, namespace: prod}}\n")
	n.awaitOutput("diff "+draft, conflict, `namespace "prod" does not exist`)
	n.write("wiki.yaml", wiki)
	n.awaitState("wiki", "Held", conflict)
	n.remove("wiki.yaml")
	publish("web", 82)
	n.awaitState("web", "Held", conflict)
	serves("web", 81)
	serves("news", 82)

	publish("news", 81)
	n.awaitState("news", "Held", "already used by Service default/web")
	publish("news", 83)
	serves("web", 82)
	publish("news", 81)
	serves("news", 81)
	n.contains(n.exits(1, "rollback", "web"), "already used by Service default/news")

	n.write("host.yaml", server("host", "", "hostNetwork: true"))
	serves("", 8080)
	publish("web", 8080)
	n.awaitState("web", "Held", "already used by demo (process")

	n.write("wiki.yaml", server("wiki", "ports: [{containerPort: 8080, hostPort: 84}]", ""))
	serves("wiki", 84)
	n.write("blog.yaml", server("blog", "ports: [{containerPort: 8080, hostPort: 84}]", ""))
	n.awaitState("blog", "Held", "already used by Deployment default/wiki")

	// A stopped application retains its port.
	n.holdfast("stop", "wiki")
	publish("web", 84)
	n.awaitState("web", "Held", "already used by Deployment default/wiki")
	n.holdfast("start", "wiki")
	serves("wiki", 84)

	publish("web", 82)
	n.remove("wiki.yaml")
	serves("blog", 84)
}
