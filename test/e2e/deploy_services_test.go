//go:build full

package e2e

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/nodeconfig"
)

// refuses returns a check that a request is rejected rather than dropped.
func (ns netns) refuses(network, address string) func() error {
	return func() error {
		conn, err := ns.dial(network, address)
		if err == nil {
			defer conn.Close()
			_, err = pingUDP(conn)
		}
		// The host's own firewall fails the send itself.
		if errors.Is(err, syscall.ECONNREFUSED) || network == "udp" && errors.Is(err, syscall.EPERM) {
			return nil
		}
		return fmt.Errorf("%s %s from %s: got %v, want a refusal", network, address, ns, err) //nolint:errorlint // err may be nil
	}
}

func pingUDP(conn net.Conn) (string, error) {
	if err := conn.SetDeadline(time.Now().Add(2 * time.Second)); err != nil {
		return "", err
	}
	if _, err := conn.Write([]byte("ping")); err != nil {
		return "", err
	}
	buf := make([]byte, 100)
	count, err := conn.Read(buf)
	return string(buf[:count]), err
}

func TestServices(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	// A host with a firewall that drops what it has not been told to accept.
	w.host.run(t, "iptables -P FORWARD DROP")
	n := w.startNode(t)
	n.kubectlIn(backendPod("web-a", "web", "")+backendPod("web-b", "web", "")+backendPod("client", "client", ""), "apply", "-f", "-")
	const toWeb = "selector: {app: web}, "
	web := n.applyService("web", toWeb+"type: NodePort, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]") + ":80"
	n.running("web-a")
	n.running("web-b")
	clientPod := n.running("client")
	client, gateway := n.podNetns(clientPod), n.openInstance().Gateway().String()

	n.subtest("cluster IP", func(*testing.T) {
		for _, backend := range []string{"web-a", "web-b"} {
			n.eventually("the host reaches "+backend, w.host.serves(web, backend))
			n.eventually("a pod reaches "+backend+" with its own address", client.serves(web, backend, "you are "+clientPod.Status.PodIP+":"))
		}
	})
	n.subtest("pod reaches itself", func(*testing.T) {
		n.eventually("hairpin", client.serves(n.applyService("self", "selector: {app: client}, ports: [{port: 8080}]")+":8080", "from client"))
	})
	n.subtest("node port", func(*testing.T) {
		n.eventually("from the LAN, with the client's address", w.lan.serves(hostAddress+":30080", "from web-", "you are "+lanAddress+":"))
		n.eventually("from a pod", client.serves(hostAddress+":30080", "from web-"))
		for _, address := range []string{hostAddress, "127.0.0.1"} {
			n.eventually("from the host at "+address, w.host.serves(address+":30080", "from web-"))
		}
	})
	n.subtest("API server", func(*testing.T) {
		n.eventually("a pod reaches the kubernetes Service", func() error {
			_, err := client.get(n.getService("kubernetes").Spec.ClusterIP + ":443")
			return containsAll(fmt.Sprint(err), "HTTP request to an HTTPS server")
		})
	})
	n.subtest("no endpoints", func(t *testing.T) {
		ip := n.applyService("empty", "type: NodePort, externalIPs: [203.0.113.9], ports: [{name: t, port: 80, nodePort: 30081}, {name: u, port: 80, protocol: UDP}]")
		if err := errors.Join(client.refuses("tcp", ip+":80")(), client.refuses("udp", ip+":80")()); err != nil {
			t.Error(err)
		}
		n.eventually("the external IP is rejected", client.refuses("tcp", "203.0.113.9:80"))
		w.lan.run(t, "iptables -t raw -A PREROUTING ! -d "+lanAddress+" -m comment --comment escaped")
		for _, check := range []func() error{
			client.refuses("tcp", ip+":80"), client.refuses("tcp", ip+":81"),
			w.host.refuses("tcp", ip+":80"), w.host.refuses("udp", ip+":80"), w.host.refuses("tcp", "203.0.113.9:80"),
			w.lan.refuses("tcp", hostAddress+":30081"),
		} {
			if err := check(); err != nil {
				t.Error(err)
			}
		}
		if err := containsAll(w.lan.run(t, "iptables -t raw -S PREROUTING -v"), "escaped -c 0 0"); err != nil {
			t.Errorf("packets left by the uplink: %v", err)
		}
	})
	n.subtest("session affinity", func(t *testing.T) {
		address := n.applyService("sticky", toWeb+"sessionAffinity: ClientIP, ports: [{port: 8080}]") + ":8080"
		n.eventually("both endpoints are programmed", func() error {
			if rules := w.host.run(t, "iptables -t nat -S"); strings.Count(rules, "--update") != 2 {
				return errors.New(rules)
			}
			return nil
		})
		first, err := client.get(address)
		if err != nil {
			t.Fatal(err)
		}
		backend, _, _ := strings.Cut(first, "\n")
		for range 30 {
			if err := client.serves(address, backend)(); err != nil {
				t.Fatal(err)
			}
		}
	})
	n.subtest("UDP flow follows the endpoints", func(t *testing.T) {
		image := n.importUDPEcho()
		ip := n.applyService("echo", "type: NodePort, selector: {app: echo}, ports: [{port: 7, protocol: UDP, nodePort: 30007}]")
		var flows []net.Conn
		for ns, address := range map[netns]string{client: ip + ":7", w.lan: hostAddress + ":30007"} {
			conn, err := ns.dial("udp", address)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			_, _ = pingUDP(conn) // leaves an untranslated conntrack entry
			flows = append(flows, conn)
		}
		for _, name := range []string{"echo-a", "echo-b"} {
			n.kubectl("run", name, "--image", image, "--labels", "app=echo")
			for _, conn := range flows {
				n.eventually(fmt.Sprint("the flow to ", conn.RemoteAddr(), " reaches ", name), func() error {
					answer, err := pingUDP(conn)
					return errors.Join(err, containsAll(answer, name))
				})
			}
			n.kubectl("label", "pod", name, "app-") // it keeps running, so only conntrack cleanup moves the flow
		}
	})
	n.subtest("load balancer", func(t *testing.T) {
		published := func(name, want string) {
			t.Helper()
			n.eventually("status of "+name, func() error {
				var got []string
				for _, ingress := range n.getService(name).Status.LoadBalancer.Ingress {
					got = append(got, ingress.IP)
				}
				if strings.Join(got, ",") != want {
					return fmt.Errorf("got %q, want %q", got, want)
				}
				return nil
			})
		}
		w.host.serveHTTP(t, "127.0.0.53:80", "loopback daemon")
		n.applyService("lb-first", toWeb+"type: LoadBalancer, ports: [{port: 80, targetPort: 8080}]")
		published("lb-first", hostAddress)
		n.eventually("the LAN reaches it", w.lan.serves(hostAddress+":80", "from web-"))
		n.eventually("a listener on loopback keeps its address", w.host.serves("127.0.0.53:80", "loopback daemon"))

		n.applyService("lb-second", "selector: {app: client}, type: LoadBalancer, ports: [{port: 80, targetPort: 8080}]")
		n.eventually("the conflict is an event", func() error {
			return containsAll(n.kubectl("get", "events", "--field-selector", "involvedObject.name=lb-second"), "PortConflict", "TCP port 80 of the host is already used by Service default/lb-first")
		})
		n.eventually("the conflict is a problem", n.hasProblem("Service default/lb-second", "already used"))
		published("lb-second", "")
		n.kubectl("delete", "service", "lb-first")
		published("lb-second", hostAddress)
		n.eventually("the second takes over", w.lan.serves(hostAddress+":80", "from client"))

		stop := w.host.serveHTTP(t, "0.0.0.0:22", "host daemon")
		n.applyService("lb-ssh", toWeb+"type: LoadBalancer, ports: [{port: 22, targetPort: 8080}]")
		n.eventually("the host's listener is named", n.hasProblem("Service default/lb-ssh", fmt.Sprintf("(process %d)", os.Getpid())))
		if err := w.lan.serves(hostAddress+":22", "host daemon")(); err != nil {
			t.Error(err)
		}
		stop()
		n.eventually("the Service takes the free port", w.lan.serves(hostAddress+":22", "from web-"))

		n.applyService("lb-ssh", toWeb+"type: LoadBalancer, loadBalancerSourceRanges: [127.0.0.0/8], ports: [{port: 22, targetPort: 8080}]")
		n.eventually("other sources are refused", w.lan.refuses("tcp", hostAddress+":22"))
		n.eventually("a listed source is served", w.host.serves("127.0.0.1:22", "from web-"))

		w.host.run(t, "ip address add 198.51.100.3/24 dev eth0")
		published("lb-second", hostAddress+",198.51.100.3")
	})
	n.subtest("external IP", func(t *testing.T) {
		w.lan.run(t, "ip route add 203.0.113.7 via "+hostAddress)
		n.applyService("external", toWeb+"externalIPs: [203.0.113.7], ports: [{port: 8080}]")
		for _, ns := range []netns{w.lan, w.host, client} {
			n.eventually("from "+string(ns), ns.serves("203.0.113.7:8080", "from web-"))
		}
	})
	n.subtest("endpoint on the LAN and traffic policies", func(t *testing.T) {
		w.lan.serveHTTP(t, lanAddress+":9000", "appliance")
		const spec = "type: NodePort, ports: [{port: 80, nodePort: 30090}], "
		address := n.applyService("appliance", spec) + ":80"
		n.kubectlIn(`---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: appliance, labels: {kubernetes.io/service-name: appliance}},
  addressType: IPv4, ports: [{name: "", port: 9000}], endpoints: [{addresses: [`+lanAddress+`]}]}`, "apply", "-f", "-")
		n.eventually("from a pod", client.serves(address, "appliance "+hostAddress))
		n.eventually("from the LAN", w.lan.serves(hostAddress+":30090", "appliance "+hostAddress))

		n.applyService("appliance", spec+"externalTrafficPolicy: Local")
		n.eventually("the node port has no local endpoint", w.lan.refuses("tcp", hostAddress+":30090"))
		n.eventually("the cluster IP is unaffected", client.serves(address, "appliance"))
		n.applyService("appliance", spec+"internalTrafficPolicy: Local")
		n.eventually("the cluster IP has no local endpoint", client.refuses("tcp", address))
	})
	n.subtest("endpoint on the host network", func(t *testing.T) {
		n.kubectlIn(backendPod("on-host", "on-host", "hostNetwork: true,"), "apply", "-f", "-")
		address := n.applyService("on-host", "selector: {app: on-host}, type: NodePort, ports: [{port: 80, targetPort: 8080, nodePort: 30091}]") + ":80"
		w.host.run(t, "iptables -A INPUT -i lo -j ACCEPT; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT; iptables -P INPUT DROP")
		defer w.host.run(t, "iptables -P INPUT ACCEPT")
		n.eventually("from a pod", client.serves(address, "from on-host"))
		n.eventually("from the host", w.host.serves(address, "from on-host"))
		n.eventually("from the LAN", w.lan.serves(hostAddress+":30091", "from on-host"))
	})
	n.subtest("firewall flush", func(t *testing.T) {
		for _, flush := range []string{"iptables -t nat -F; iptables -F", "iptables -t nat -F; iptables -t nat -X; iptables -F; iptables -X"} {
			w.host.run(t, flush)
			n.eventually("the node port is back", w.lan.serves(hostAddress+":30080", "from web-"))
			n.eventually("the cluster IP is back", client.serves(web, "from web-"))
			n.eventually("rejection is back", client.refuses("tcp", n.getService("empty").Spec.ClusterIP+":80"))
			n.eventually("DNS is back", client.resolves(gateway, "example.test. A", lanAddress))
		}
	})
	n.subtest("rolling update drops no request", func(t *testing.T) {
		// The demo server closes its listener as soon as it gets SIGTERM.
		n.kubectlIn(`---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: rolling}, spec: {replicas: 2, selector: {matchLabels: {app: rolling}},
  template: {metadata: {labels: {app: rolling}}, spec: {containers: [{name: main, image: "holdfast.local/demo:latest", imagePullPolicy: Never, args: [serve],
    readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1, timeoutSeconds: 20}}]}}}}`, "apply", "-f", "-")
		request := client.serves(n.applyService("rolling", "selector: {app: rolling}, ports: [{port: 8080}]")+":8080", "from rolling-")
		n.eventually("the first version serves", request)
		withoutFailure(t, request, func() {
			for range 2 {
				n.rollOut("rolling", 2)
			}
		})
	})
	n.subtest("deleted Service", func(t *testing.T) {
		n.kubectl("delete", "service", "web")
		n.eventually("the connection is refused", w.lan.refuses("tcp", hostAddress+":30080"))
		if rules := w.host.run(t, "iptables -t nat -S"); strings.Contains(rules, "default/web") {
			t.Errorf("its rules remain:\n%s", rules)
		}
	})
}

// Two nodes on one host get different ranges. If they have the same, as two nodes
// whose stores predate the choice of a range do, each still serves its own pods.
func TestServicesOfTwoNodes(t *testing.T) {
	w := newIsolatedHost(t)
	const snapshot = "ip route show table all | grep -v :; ip -o link | cut -d: -f2; iptables -S; iptables -t nat -S"
	before := w.host.run(t, snapshot)
	first, second := w.startNode(t), w.startNode(t)
	deploy := func(n *node, name, spec string) (address string, pod netns) {
		n.kubectlIn(backendPod(name, "web", ""), "apply", "-f", "-")
		address = n.applyService("web", spec+"selector: {app: web}, type: NodePort, ports: [{port: 8080, nodePort: 30080}]") + ":8080"
		return address, n.podNetns(n.running(name))
	}
	firstAddress, firstPod := deploy(first, "one", "")
	first.eventually("the first has the node port", w.lan.serves(hostAddress+":30080", "from one"))
	secondAddress, _ := deploy(second, "two", "")
	first.eventually("the host reaches the first", w.host.serves(firstAddress, "from one"))
	first.eventually("the host reaches the second", w.host.serves(secondAddress, "from two"))
	second.eventually("the node port is reported as taken", second.hasProblem("another Holdfast node"))

	shared, err := nodeconfig.LoadServiceRange(first.openInstance())
	if err != nil {
		t.Fatal(err)
	}
	second.holdfast("down")
	if err := errors.Join(os.RemoveAll(second.openInstance().Path("etcd")), nodeconfig.SaveServiceRange(second.openInstance(), shared)); err != nil {
		t.Fatal(err)
	}
	second.up()
	ip, _, _ := strings.Cut(firstAddress, ":")
	_, secondPod := deploy(second, "two", "clusterIP: "+ip+", ")
	second.eventually("the overlap is reported", second.hasProblem("overlaps", "only from this node's pods"))
	second.eventually("the second's pod reaches its own Service", secondPod.serves(firstAddress, "from two"))
	for _, ns := range []netns{firstPod, w.host} {
		if err := ns.serves(firstAddress, "from one")(); err != nil {
			t.Error(err)
		}
	}

	first.holdfast("uninstall", "--yes")
	second.eventually("the second takes the free range", w.host.serves(firstAddress, "from two"))
	second.eventually("the second takes the free port", w.lan.serves(hostAddress+":30080", "from two"))
	second.holdfast("uninstall", "--yes")
	if after := w.host.run(t, snapshot); after != before {
		t.Errorf("the host before:\n%s\nand after uninstall:\n%s", before, after)
	}
}
