//go:build full

package e2e

import (
	"fmt"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestDNSSettings(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t,
		"dns:",
		"  hosts: {nas.home.test: 192.0.2.10}",
		`  rewrites: {"*.apps.test": web.default}`,
		"  forwardZones: {example.test: 127.0.0.7}",
	)
	n.kubectlIn(backendPod("client", "client", ""), "apply", "-f", "-")
	ip := n.applyService("web", "ports: [{port: 80}]")
	pod, resolver := n.podNetns(n.running("client")), n.openInstance().Gateway().String()
	n.eventually("a local name", pod.resolves(resolver, "nas.home.test. A", "192.0.2.10"))
	n.eventually("a rewritten name", pod.resolves(resolver, "shop.apps.test. A", ip))

	n.eventually("a forward zone whose resolver is down is reported", func() error {
		if err := pod.resolves(resolver, "example.test. A", "SERVFAIL")(); err != nil {
			return err
		}
		return containsAll(fmt.Sprint(n.reported(health.DNSForwardingFailing)), "example.test", "127.0.0.7:53", "connection refused")
	})
	if err := containsAll(read(t, n.openInstance().Path("logs", "dns.log")), "cannot forward a DNS query"); err != nil {
		t.Error(err)
	}
	if metrics := n.kubectl("get", "--raw", "/api/v1/nodes/"+n.name+"/proxy/metrics"); containsAll(metrics, "holdfast_dns_forward_failures_total 0\n") == nil ||
		containsAll(metrics, "holdfast_dns_forward_failures_total ") != nil {
		t.Error("the failures are not counted")
	}

	w.host.serveDNS(t, "127.0.0.7:53", "192.0.2.77")
	n.eventually("the problem ends without another query", func() error {
		if problems := n.reported(health.DNSForwardingFailing); len(problems) > 0 {
			return fmt.Errorf("got %v", problems)
		}
		return nil
	})
	n.eventually("a name of the forward zone", pod.resolves(resolver, "example.test. A", "192.0.2.77"))
}
