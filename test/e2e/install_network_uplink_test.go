//go:build full

package e2e

import (
	"strings"
	"testing"
)

// hasMTU returns a check of the MTU of a pod's interface.
func (ns netns) hasMTU(t *testing.T, mtu string) func() error {
	return func() error { return containsAll(ns.run(t, "ip link show eth0"), " mtu "+mtu+" ") }
}

func TestNetworkComesUpLate(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	w.host.run(t, "ip link set eth0 down; : > "+w.resolvConf)
	n := w.startNode(t)
	n.kubectlIn(backendPod("early", "web", "dnsPolicy: Default,"), "apply", "-f", "-")
	early := n.podNetns(n.running("early"))

	w.host.run(t, "ip link set eth0 mtu 1400 up; ip route add default via "+lanAddress)
	w.setResolver(t, lanAddress)
	n.eventually("a running pod has the uplink's MTU", early.hasMTU(t, "1400"))
	_, resolver, _ := strings.Cut(n.kubectl("exec", "early", "--", "/demo", "cat", "/etc/resolv.conf"), "nameserver ")
	n.eventually("a running pod resolves names", early.resolves(strings.TrimSpace(resolver), "example.test. A", lanAddress))
	n.kubectlIn(backendPod("late", "web", ""), "apply", "-f", "-")
	n.eventually("a new pod has the uplink's MTU", n.podNetns(n.running("late")).hasMTU(t, "1400"))

	subnet := n.openInstance().Subnet
	address := strings.TrimSuffix(subnet.Addr().String(), "0") + "200/25 dev eth0"
	w.host.run(t, "ip address add "+address)
	n.eventually("a LAN within the pod subnet is a problem", n.hasProblem("the pod subnet "+subnet.String()+" overlaps", "interface eth0"))
	w.host.run(t, "ip address delete "+address)
	n.eventually("the problem is gone", n.hasNoProblem)
}

func TestVPN(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	// The tunnel's far end is on the LAN, which is all that a route shows of a tunnel.
	const far = "203.0.113.1"
	w.host.run(t, "ip link add tun0 mtu 1380 type veth peer name tun0 mtu 1380 netns "+string(w.lan)+"; ip address add 203.0.113.2/30 dev tun0; ip link set tun0 up")
	w.lan.run(t, "ip address add "+far+"/30 dev tun0; ip link set tun0 up; ip address add 192.0.2.80/32 dev lo")
	w.lan.serveHTTP(t, "192.0.2.80:80", "site")
	halves := "ip route $do 0.0.0.0/1 via " + far + "; ip route $do 128.0.0.0/1 via " + far
	w.host.run(t, "do=add; "+halves)
	n := w.startNode(t)
	n.kubectlIn(backendPod("web", "web", ""), "apply", "-f", "-")
	service := n.applyService("web", "selector: {app: web}, ports: [{port: 8080}]") + ":8080"
	pod := n.podNetns(n.running("web"))
	expect := func(when, source, mtu string) {
		t.Helper()
		n.eventually("MTU "+when, pod.hasMTU(t, mtu))
		n.eventually("a pod reaches a site "+when, pod.serves("192.0.2.80:80", "site "+source+":"))
		n.eventually("the host reaches a Service "+when, w.host.serves(service, "from web"))
		n.eventually("no problem "+when, n.hasNoProblem)
	}
	expect("with two half routes", "203.0.113.2", "1380")
	w.host.run(t, "do=delete; "+halves)
	expect("without a VPN", hostAddress, "1500")

	// Unlike wg-quick's, this rule does not exempt the routes of the main table.
	w.host.run(t, "ip route add default via "+far+" table 52; ip rule add priority 5270 table 52")
	expect("with policy routing", "203.0.113.2", "1380")
	w.host.run(t, "ip rule add priority 100 table 52")
	expect("with an earlier rule", "203.0.113.2", "1380")
	subnet := n.openInstance().Subnet.String()
	n.holdfast("uninstall", "--yes")
	if rules := w.host.run(t, "ip rule"); strings.Contains(rules, subnet) {
		t.Errorf("after uninstall:\n%s", rules)
	}
}
