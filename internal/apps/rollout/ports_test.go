package rollout

import (
	"fmt"
	"strings"
	"testing"
)

func TestCheckPorts(t *testing.T) {
	service := func(name, port, spec string) string {
		return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, selector: {app: %[1]s}, ports: [{port: %s}], %s}}", name, port, spec)
	}
	published := func(port string) string {
		return web("web:1", "ports: [{containerPort: 8080, hostPort: "+port+"}]", "")
	}
	news := service("news", "80", "")
	on80, on81 := service("web", "80", ""), service("web", "81", "")
	internal := strings.Replace(on80, "LoadBalancer", "ClusterIP", 1)
	tool := strings.ReplaceAll(published("80"), "web", "tool")
	const address = "loadBalancerIP: 192.0.2.1"

	for name, tc := range map[string]struct {
		other, before, after string
		listening            []string // the addresses on which a process has port 90
		cluster              Cluster
		held                 bool
	}{
		"an edited port":               {other: news, before: on81, after: on80, held: true},
		"an edited type":               {other: news, before: internal, after: on80, held: true},
		"the same address":             {other: service("news", "80", address), before: on81, after: service("web", "80", address), held: true},
		"an edited hostPort":           {other: news, before: published("81"), after: published("80"), held: true},
		"a new application's hostPort": {other: news, after: published("80"), held: true},
		"a new application's Service":  {other: news, after: on80},
		"a Service on a hostPort":      {other: tool, before: on81, after: on80, held: true},
		"two hostPorts":                {other: tool, after: published("80"), held: true},
		"it runs already":              {other: tool + "\n---\n" + published("80"), after: published("80")},
		"a Service on a process":       {other: news, listening: []string{""}, before: on81, after: service("web", "90", ""), held: true},
		"a hostPort on a process":      {other: news, listening: []string{""}, after: published("90"), held: true},
		"a local stub":                 {other: news, listening: []string{"127.0.0.53"}, after: published("90")},
		"its own process":              {other: news, listening: []string{""}, before: web("web:1", "", "hostNetwork: true"), after: published("90")},
		"a free port":                  {other: news, before: on80, after: on81},
		"the conflict exists already":  {other: news, before: on80, after: service("renamed", "80", "")},
		"another protocol":             {other: news, before: on81, after: service("web", "80, protocol: UDP", "")},
		"another address":              {other: service("news", "80", address), before: on81, after: service("web", "80", "loadBalancerIP: 192.0.2.2")},
		"only on loopback":             {other: news, after: published("80, hostIP: 127.0.0.1"), held: true},
		"another hostIP":               {other: service("news", "80", address), after: published("80, hostIP: 127.0.0.1")},
		"the Service's own pod":        {other: on80, after: published("80")},
		"the Service moves here":       {other: news, before: on81, after: news},
		"another class":                {other: service("news", "80", "loadBalancerClass: example.com/lb"), before: on81, after: on80},
		"another controller":           {other: news, before: on81, after: on80, cluster: Cluster{NoLoadBalancer: true}},
	} {
		t.Run(name, func(t *testing.T) {
			edit := Edit{After: parse(t, tc.after)}
			if tc.before != "" {
				edit.Before = parse(t, tc.before)
			}
			used := tc.cluster.portsOf(parse(t, tc.other)...)
			for _, address := range tc.listening {
				used = append(used, portUse{protocol: "TCP", number: 90, address: address, process: "httpd"})
			}
			if got := tc.cluster.checkPorts(edit, used); (len(got) > 0) != tc.held {
				t.Errorf("got %v, want a problem: %v", got, tc.held)
			}
		})
	}
}
