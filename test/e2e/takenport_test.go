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

	const conflict = "TCP port 82 of the host is already used by Service default/news"
	n.write("wiki.yaml", server("wiki", "ports: [{containerPort: 8080, hostPort: 82}]", ""))
	n.awaitState("wiki", "Held", conflict)
	n.remove("wiki.yaml")
	publish("web", 82)
	n.awaitState("web", "Held", conflict)
	serves("web", 81)
	serves("news", 82)

	// Two applications can swap their ports.
	publish("news", 81)
	serves("web", 82)
	serves("news", 81)
}
