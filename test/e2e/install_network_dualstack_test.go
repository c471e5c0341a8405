//go:build full

package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

func TestDualStack(t *testing.T) {
	t.Parallel()
	const host6, lan6 = "2001:db8::2", "2001:db8::1"
	w := newIsolatedHost(t)
	w.lan.run(t, "ip address add "+lan6+"/64 dev eth0 nodad")
	w.host.run(t, "ip address add "+host6+"/64 dev eth0 nodad; ip route add default via "+lan6+"; ip6tables -P FORWARD DROP")
	w.lan.serveHTTP(t, "["+lan6+"]:80", "lan")
	hostState := func() string {
		return w.host.run(t, "ip6tables -S; ip6tables -t nat -S; cd /proc/sys/net/ipv6/conf; cat all/forwarding eth0/accept_ra default/accept_ra")
	}
	before := hostState()

	// The node has run with IPv4 alone.
	n := w.startNode(t)
	ipv4 := n.openInstance().Subnet.String()
	ranges := n.kubectl("get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[0]}") + ",fd00:96::/112"
	dualStack := w.configFlags(t, fmt.Sprintf("podCIDR: %s,fd00:77::/64", ipv4), "serviceCIDR: "+ranges)
	n.holdfast("down")
	n.flags = w.configFlags(t, "serviceCIDR: "+ranges)
	if out, err := n.tryUp(); err == nil || !strings.Contains(out, "its pods need an IPv6 subnet too") {
		t.Fatalf("IPv6 Services without IPv6 pods: got %v\n%s", err, out)
	}
	n.flags = w.configFlags(t, "podCIDR: "+ipv4+",fd00:78::/64")
	n.up()
	n.holdfast("down")
	n.flags = w.configFlags(t, "podCIDR: "+ipv4)
	n.up()
	// The node's own bridge is the only one, so forwarding is turned off again.
	if after := hostState(); after != before {
		t.Errorf("after IPv6 was removed from podCIDR:\n%s\nwant:\n%s", after, before)
	}
	n.holdfast("down")
	n.flags = dualStack
	n.up()
	if got := w.host.run(t, "cat /proc/sys/net/ipv6/conf/eth0/accept_ra"); strings.TrimSpace(got) != "2" {
		t.Errorf("accept_ra of the uplink is %s: it would lose its default route", got)
	}

	n.kubectlIn(hostPortPod+backendPod("client", "client", ""), "apply", "-f", "-")
	n.applyService("web", "selector: {app: web}, type: LoadBalancer, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]")
	self := n.applyService("self", "selector: {app: client}, ipFamilies: [IPv6], ports: [{port: 8080}]")
	empty := n.applyService("empty", "ipFamilies: [IPv6], ports: [{port: 80}]")
	web, clientPod := n.running("web"), n.running("client")
	if len(web.Status.PodIPs) != 2 || len(web.Status.HostIPs) != 2 {
		t.Fatalf("pod addresses %v, host addresses %v; want two each", web.Status.PodIPs, web.Status.HostIPs)
	}
	client, clusterIPs := n.podNetns(clientPod), n.getService("web").Spec.ClusterIPs
	resolver := n.openInstance().Gateway().String()
	checks := map[string]func() error{
		"pod to pod":       client.serves(net.JoinHostPort(web.Status.PodIPs[1].IP, "8080"), "from web"),
		"pod to the LAN":   client.serves("["+lan6+"]:80", "lan ["+host6+"]"),
		"IPv4 cluster IP":  client.serves(clusterIPs[0]+":80", "from web"),
		"IPv6 cluster IP":  client.serves("["+clusterIPs[1]+"]:80", "from web", "["+clientPod.Status.PodIPs[1].IP+"]"),
		"from the host":    w.host.serves("["+clusterIPs[1]+"]:80", "from web"),
		"hairpin":          client.serves("["+self+"]:8080", "from client"),
		"no endpoints":     client.refuses("tcp", "["+empty+"]:80"),
		"host port":        w.lan.serves("["+host6+"]:8000", "from web", "["+lan6+"]"),
		"IPv4 host port":   w.lan.serves(hostAddress+":8000", "from web"),
		"node port":        w.lan.serves("["+host6+"]:30080", "from web", "["+lan6+"]"),
		"load balancer":    w.lan.serves("["+host6+"]:80", "from web"),
		"host port on ::1": w.host.refuses("tcp", "[::1]:8000"),
		"node port on ::1": w.host.refuses("tcp", "[::1]:30080"),
		"A record":         client.resolves(resolver, "web.default.svc.cluster.local. A", clusterIPs[0]),
		"AAAA record":      client.resolves(resolver, "web.default.svc.cluster.local. AAAA", clusterIPs[1]),
		"no problem":       n.hasNoProblem,
		"status": func() error {
			return containsAll(n.kubectl("get", "service", "web", "-o", "jsonpath={.status.loadBalancer.ingress[*].ip}"), hostAddress+" "+host6)
		},
	}
	for _, damage := range []string{"true", "ip6tables -t nat -F; ip6tables -F"} {
		w.host.run(t, damage)
		for name, check := range checks {
			n.eventually(name+" after "+damage, check)
		}
	}

	n.holdfast("uninstall", "--yes")
	if after := hostState(); after != before {
		t.Errorf("after uninstall:\n%s\nwant:\n%s", after, before)
	}
}
