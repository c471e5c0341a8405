//go:build full

package e2e

import (
	"fmt"
	"net"
	"strings"
	"testing"
)

func TestServicesAndTheLAN(t *testing.T) {
	t.Parallel()
	const second, third = "198.51.100.11", "198.51.100.12"
	w := newIsolatedHost(t)
	settings := w.addIPv6(t, 2)
	w.host.run(t, "ip address add "+second+"/24 dev eth0")
	w.lan.run(t, fmt.Sprintf("for n in 211 212; do ip route add 10.$n.2.0/24 via %s; ip route add fd00:$n:2::/64 via %s; done", hostAddress, hostAddress6))
	w.lan.serveHTTP(t, lanAddress+":9000", "appliance")
	n := w.startNode(t, settings...)
	restart := func(t *testing.T, network string) {
		kill(t, n.report().PID)
		n.flags = w.configFlags(t, append(settings, "network: {"+network+"}")...)
		n.up()
	}
	n.kubectlIn(backendPod("shop", "shop", "")+backendPod("blog", "blog", ""), "apply", "-f", "-")
	shop := n.running("shop").Status.PodIPs
	pod4, pod6 := shop[0].IP+":8080", net.JoinHostPort(shop[1].IP, "8080")
	api := n.openInstance().Gateway().String() + n.report().API[strings.LastIndex(n.report().API, ":"):]
	balancer := func(name, app string, port int, spec string) string {
		return n.applyService(name, fmt.Sprintf("type: LoadBalancer, selector: {app: %s}, ports: [{port: %d, targetPort: 8080}], %s", app, port, spec))
	}
	clusterIP := balancer("open", "shop", 7000, "ipFamilyPolicy: RequireDualStack") + ":7000"
	appliance := n.applyService("appliance", "type: NodePort, ports: [{port: 80, nodePort: 30090}]") + ":80"
	n.kubectlIn(`---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: appliance, labels: {kubernetes.io/service-name: appliance}},
  addressType: IPv4, ports: [{name: "", port: 9000}], endpoints: [{addresses: [`+lanAddress+`]}]}`, "apply", "-f", "-")
	n.eventually("the LAN reaches Services", allOf(w.lan.serves(hostAddress+":7000"), w.lan.serves("["+hostAddress6+"]:7000"), w.lan.serves(hostAddress+":30090")))

	n.subtest("the Node", func(t *testing.T) {
		got := n.kubectl("get", "nodes", "-l", "node-role.kubernetes.io/control-plane=true", "-o", "jsonpath={range .items[0].status.addresses[*]}{.type}={.address} {end}")
		if want := "ExternalIP=" + hostAddress + " ExternalIP=" + hostAddress6 + " InternalIP=10.211.2.1 "; !strings.HasPrefix(got, want) {
			t.Errorf("got %q, want %q first", got, want)
		}
	})
	n.subtest("a route does not lead to pods", func(*testing.T) {
		n.eventually("dropped", allOf(w.lan.drops(pod4), w.lan.drops(pod6), w.lan.drops(api), w.lan.refuses("tcp", clusterIP)))
	})
	n.subtest("loopback with an endpoint on another host", func(*testing.T) {
		n.eventually("refused", w.host.refuses("tcp", "127.0.0.1:30090"))
	})
	n.subtest("source ranges", func(t *testing.T) {
		const external = "203.0.113.9"
		w.lan.run(t, "ip route add "+external+" via "+hostAddress)
		office := func(ranges string) string {
			return n.applyService("office", "type: LoadBalancer, selector: {app: shop}, ports: [{port: 7001, targetPort: 8080, nodePort: 30071}], "+
				"ipFamilyPolicy: RequireDualStack, externalIPs: ["+external+"], loadBalancerSourceRanges: ["+ranges+"]")
		}
		clusterIP := office(hostAddress+"/32, '2001:db8::/64'") + ":7001"
		const nodePort = ":30071"
		n.eventually("listed clients are served on the node port", allOf(w.host.serves(hostAddress+nodePort), w.lan.serves("["+hostAddress6+"]"+nodePort)))
		n.eventually("pods are served on the cluster IP", n.podNetns(n.running("blog")).serves(clusterIP))
		for _, address := range []string{hostAddress + ":7001", hostAddress + nodePort, external + ":7001"} {
			n.eventually("other clients are refused at "+address, w.lan.refuses("tcp", address))
		}

		office("198.51.100.0/24")
		n.eventually("a listed client is served everywhere", allOf(w.lan.serves(hostAddress+nodePort), w.lan.serves(external+":7001")))
		n.eventually("only the listed family is served", allOf(w.lan.serves(hostAddress+":7001"), w.lan.refuses("tcp", "["+hostAddress6+"]:7001")))
		n.eventually("also on the node port", w.lan.refuses("tcp", "["+hostAddress6+"]"+nodePort))
		n.kubectl("annotate", "service", "open", "service.beta.kubernetes.io/load-balancer-source-ranges=2001:db8::/64")
		n.eventually("the annotation counts", allOf(w.lan.refuses("tcp", hostAddress+":7000"), w.lan.serves("["+hostAddress6+"]:7000")))
	})
	n.subtest("an older Service retains its port", func(*testing.T) {
		n.applyService("tenant", "selector: {app: blog}, externalIPs: ["+hostAddress+"], ports: [{port: 7001, targetPort: 8080}]")
		n.eventually("the conflict is a problem", allOf(n.hasProblem("default/tenant", "already used by Service default/office"), w.lan.serves(hostAddress+":7001", "from shop")))
		n.kubectl("delete", "service", "tenant")
	})
	n.subtest("an address for each", func(t *testing.T) {
		balancer("shop", "shop", 80, "loadBalancerIP: "+second)
		balancer("blog", "blog", 80, "loadBalancerIP: "+third)
		n.eventually("a missing address is a problem", allOf(n.hasProblem("default/blog", third+" is not an address of the host"), n.hasIngress("blog", "")))
		w.host.run(t, "ip address add "+third+"/24 dev eth0")
		n.eventually("each is served on its own", allOf(
			w.lan.serves(second+":80", "from shop"), w.lan.serves(third+":80", "from blog"), w.lan.refuses("tcp", hostAddress+":80"),
			n.hasIngress("shop", second), n.hasIngress("blog", third), n.hasNoProblem,
		))
		n.kubectl("delete", "service", "blog")
	})
	n.subtest("allowed networks", func(t *testing.T) {
		w.host.run(t, "iptables -P FORWARD DROP")
		restart(t, "allowedNetworks: [198.51.100.0/24]")
		n.eventually("the listed network is admitted", allOf(
			w.lan.serves(pod4), w.lan.reachesTLS(api), w.lan.serves(clusterIP, "from shop"), w.lan.serves(appliance, "appliance "+hostAddress), w.lan.drops(pod6),
		))
	})
	n.subtest("all networks", func(t *testing.T) {
		restart(t, `allowedNetworks: [0.0.0.0/0, "::/0"]`)
		n.eventually("every host is admitted", allOf(w.lan.serves(pod4), w.lan.serves(pod6), n.hasNoProblem))
	})
	n.subtest("another load balancer", func(t *testing.T) {
		const virtual = "203.0.113.8"
		restart(t, "loadBalancer: false")
		n.eventually("the host withdraws", allOf(n.hasIngress("shop", ""), w.lan.refuses("tcp", second+":80")))
		w.lan.run(t, "ip route add "+virtual+" via "+hostAddress)
		n.kubectl("patch", "service", "shop", "--subresource=status", "-p", `{"status":{"loadBalancer":{"ingress":[{"ip":"`+virtual+`"}]}}}`)
		n.eventually("the controller's address is served", w.lan.serves(virtual+":80", "from shop"))
		restart(t, "loadBalancer: false")
		n.eventually("and retained", allOf(n.hasIngress("shop", virtual), w.lan.serves(virtual+":80", "from shop")))
	})
	n.subtest("the host's load balancer keeps only the named node ports", func(t *testing.T) {
		n.applyService("stored", "type: LoadBalancer, selector: {app: shop}, ports: [{name: a, port: 7002, targetPort: 8080}, {name: b, port: 7003, targetPort: 8080, nodePort: 30073}]")
		spare := fmt.Sprint(hostAddress, ":", n.getService("stored").Spec.Ports[0].NodePort)
		n.eventually("the other controller can use the node port", w.lan.serves(spare))
		restart(t, "loadBalancer: true")
		n.eventually("it is closed", allOf(w.lan.refuses("tcp", spare), w.lan.serves(hostAddress+":7002"), w.lan.serves(hostAddress+":30073")))
		n.prints("30073", "get", "service", "stored", "-o", "jsonpath={..nodePort}")
	})
}
