package preflight

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestChangesSwapPortsTogetherOrNotAtAll(t *testing.T) {
	// The Service with the name "1" holds port 1, and so on.
	held := func(number int32) hostport.Request {
		return hostport.Request{Port: hostport.Port{Number: number}, Owner: health.Object{Kind: "Service", Name: string('0' + number)}}
	}
	move := func(from int32, to ...int32) PortWait {
		w := PortWait{Released: []hostport.Request{held(from)}}
		for _, number := range to {
			w.conflicts = append(w.conflicts, hostport.Conflict{Request: hostport.Request{Port: held(number).Port}, Holder: held(number).Owner})
		}
		return w
	}

	for name, tc := range map[string]struct {
		others []PortWait
		want   bool
	}{
		"the holder stays":             {},
		"a swap":                       {[]PortWait{move(2, 1)}, true},
		"a cycle of three":             {[]PortWait{move(2, 3), move(3, 1)}, true},
		"a chain that ends in a stay":  {[]PortWait{move(2, 3), move(3, 4)}, false},
		"the holder needs another too": {[]PortWait{move(2, 1, 4)}, false},
	} {
		own := move(1, 2)
		if got := own.conflicts[0].EndsWith(releasedInReturn(own.Released, tc.others)); got != tc.want {
			t.Errorf("%s: the change goes ahead: %v, want %v", name, got, tc.want)
		}
	}
}

func loadBalancer(name, port, spec string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: LoadBalancer, selector: {app: %[1]s}, ports: [{port: %s}], %s}}", name, port, spec)
}

// withHolders returns a Cluster in which documents hold their ports, and a process has port 90.
func withHolders(holders []manifest.Document) *rollout.Cluster {
	c := &rollout.Cluster{}
	c.PortConflicts = func(_ context.Context, requests []hostport.Request) (conflicts []hostport.Conflict, _ error) {
		for _, r := range requests {
			if r.Number == 90 {
				conflicts = append(conflicts, hostport.Conflict{Request: r, Process: "httpd"})
			}
			for _, holder := range c.PortRequests(holders) {
				if r.Displaces(holder) {
					conflicts = append(conflicts, hostport.Conflict{Request: r, Holder: holder.Owner})
				}
			}
		}
		return conflicts, nil
	}
	return c
}

func TestCheckPorts(t *testing.T) {
	published := func(port string) string {
		return web("web:1", "ports: [{containerPort: 8080, hostPort: "+port+"}]", "")
	}
	news := loadBalancer("news", "80", "")
	on80, on81 := loadBalancer("web", "80", ""), loadBalancer("web", "81", "")
	internal := strings.Replace(on80, "LoadBalancer", "ClusterIP", 1)
	tool := strings.ReplaceAll(published("80"), "web", "tool")
	const address, otherAddress = "loadBalancerIP: 192.0.2.1", "loadBalancerIP: 192.0.2.2"
	pinned := loadBalancer("news", "80", address)

	for name, tc := range map[string]struct {
		holder, before, after string
		noLoadBalancer        bool
		held                  bool
	}{
		"an edited port":               {holder: news, before: on81, after: on80, held: true},
		"an edited type":               {holder: news, before: internal, after: on80, held: true},
		"an edited address":            {holder: pinned, before: loadBalancer("web", "80", otherAddress), after: loadBalancer("web", "80", address), held: true},
		"an edited hostPort":           {holder: news, before: published("81"), after: published("80"), held: true},
		"a new application's hostPort": {holder: news, after: published("80"), held: true},
		"a new application's Service":  {holder: news, after: on80},
		"the host network":             {holder: news, after: web("web:1", "ports: [{containerPort: 80}]", "hostNetwork: true"), held: true},
		"a Service on a hostPort":      {holder: tool, before: on81, after: on80, held: true},
		"a Service on a process":       {holder: news, before: on81, after: loadBalancer("web", "90", ""), held: true},
		"its own process":              {holder: news, before: web("web:1", "", "hostNetwork: true"), after: published("90")},
		"a free port":                  {holder: news, before: on80, after: on81},
		"the conflict exists already":  {holder: news, before: on80, after: loadBalancer("renamed", "80", "")},
		"another protocol":             {holder: news, before: on81, after: loadBalancer("web", "80, protocol: UDP", "")},
		"another address":              {holder: pinned, before: on81, after: loadBalancer("web", "80", otherAddress)},
		"the remaining addresses":      {holder: pinned, before: on81, after: on80},
		"the Service's own pod":        {holder: on80, after: published("80")},
		"another class":                {holder: loadBalancer("news", "80", "loadBalancerClass: example.com/lb"), before: on81, after: on80},
		"another controller":           {holder: news, before: on81, after: on80, noLoadBalancer: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := Request{Edit: rollout.Edit{After: parse(t, tc.after)}}
			if tc.before != "" {
				r.Before = parse(t, tc.before)
			}
			n := servingNode()
			n.Cluster = withHolders(parse(t, tc.holder))
			n.Cluster.NoLoadBalancer = tc.noLoadBalancer
			if got := n.check(t, r).Problems(); (len(got) > 0) != tc.held {
				t.Errorf("got %v, want a problem: %v", got, tc.held)
			}
		})
	}
}
