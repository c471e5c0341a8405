//go:build full

package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
)

// The IPv6 addresses of an isolatedHost after addIPv6.
const (
	hostAddress6 = "2001:db8::2"
	lanAddress6  = "2001:db8::1"
)

// addIPv6 gives the host and its LAN IPv6, and returns the settings of a dual-stack node.
func (w *isolatedHost) addIPv6(t *testing.T, subnet int) []string {
	t.Helper()
	w.lan.run(t, "ip address add "+lanAddress6+"/64 dev eth0 nodad")
	w.host.run(t, "ip address add "+hostAddress6+"/64 dev eth0 nodad; ip route add default via "+lanAddress6)
	// The nodes of all tests share one registry, so their ranges must differ.
	return []string{
		fmt.Sprintf("podCIDR: 10.211.%d.0/24,fd00:211:%[1]d::/64", subnet),
		fmt.Sprintf("serviceCIDR: 10.212.%d.0/24,fd00:212:%[1]d::/112", subnet),
	}
}

// drops returns a check that a TCP connection gets no response.
func (ns netns) drops(address string) func() error {
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
		defer cancel()
		conn, err := testenv.DialIn(string(ns))(ctx, "tcp", address)
		if err == nil {
			conn.Close()
		}
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			return nil
		}
		return fmt.Errorf("%s from %s: got %v, want a timeout", address, ns, err) //nolint:errorlint // err may be nil
	}
}

func (ns netns) reachesTLS(address string) func() error {
	return func() error {
		_, err := ns.get(address)
		return containsAll(fmt.Sprint(err), "HTTP request to an HTTPS server")
	}
}

func networkPolicy(name, app, spec string) string {
	return fmt.Sprintf("---\n{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s}, spec: {podSelector: {matchLabels: {app: %s}}, %s}}\n", name, app, spec)
}

func TestNetworkPolicy(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	w := newIsolatedHost(t)
	settings := w.addIPv6(t, 1)
	w.lan.serveHTTP(t, lanAddress+":80", "lan")
	w.host.serveHTTP(t, "0.0.0.0:2222", "host")
	n := w.startNode(t, settings...)
	in := n.openInstance()
	table, gateway := "inet holdfast-"+in.ID, in.Gateway().String()
	api := gateway + n.report().API[strings.LastIndex(n.report().API, ":"):]
	hasNoTable := func() error {
		if tables := w.host.run(t, "nft list tables"); strings.Contains(tables, "holdfast-"+in.ID) {
			return fmt.Errorf("tables: %s", tables)
		}
		return nil
	}

	webPod := strings.Replace(backendPod("web", "web", ""), "args: [serve],", "args: [serve], ports: [{name: http, containerPort: 8080}],", 1)
	n.kubectlIn(webPod+backendPod("client", "client", "")+backendPod("other", "other", ""), "apply", "-f", "-")
	n.applyService("web", "selector: {app: web}, type: NodePort, ipFamilyPolicy: RequireDualStack, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]")
	web, client, other := n.podNetns(n.running("web")), n.podNetns(n.running("client")), n.podNetns(n.running("other"))
	var toWeb []string
	for i, ip := range n.running("web").Status.PodIPs {
		toWeb = append(toWeb, net.JoinHostPort(ip.IP, "8080"), net.JoinHostPort(n.getService("web").Spec.ClusterIPs[i], "80"))
	}
	reaches := func(from netns) func() error {
		return allOf(from.serves(toWeb[0]), from.serves(toWeb[1]), from.serves(toWeb[2]), from.serves(toWeb[3]))
	}
	blocked := func(from netns) func() error {
		return allOf(from.drops(toWeb[0]), from.drops(toWeb[1]), from.drops(toWeb[2]), from.drops(toWeb[3]))
	}
	linkLocal := strings.TrimSpace(web.run(t, `ip -o -6 address show eth0 scope link 2>/dev/null | sed 's/.*inet6 \([^/]*\).*/\1/'`))
	index := strings.TrimSpace(other.run(t, "ip -o link show eth0 2>/dev/null | cut -d: -f1"))
	toLinkLocal := "[" + linkLocal + "%" + index + "]:8080"
	n.eventually("without policies", allOf(hasNoTable, reaches(other), func() error {
		conn, err := other.dial("tcp", toLinkLocal)
		if err == nil {
			conn.Close()
		}
		return err
	}))

	n.subtest("ingress", func(t *testing.T) {
		out := n.kubectlIn(networkPolicy("web", "web", "ingress: [{from: [{podSelector: {matchLabels: {app: client}}}, {ipBlock: {cidr: '2001:db8::/64'}}], ports: [{port: http}]}]"), "apply", "-f", "-")
		if strings.Contains(out, "Warning") {
			t.Errorf("a warning about an enforced policy: %s", out)
		}
		n.eventually("other clients are blocked", allOf(blocked(other), other.drops(toLinkLocal), w.lan.drops(hostAddress+":30080")))
		n.eventually("peers, the pod itself and the host are admitted", allOf(reaches(client), reaches(web), reaches(w.host), w.lan.serves("["+hostAddress6+"]:30080")))
		n.eventually("egress is unaffected", web.serves(lanAddress+":80"))
		n.kubectl("label", "pod", "other", "app=client", "--overwrite")
		n.eventually("a relabelled pod is admitted", reaches(other))
		n.kubectl("label", "pod", "other", "app=other", "--overwrite")
		n.eventually("and blocked again", other.drops(toWeb[0]))
		if report := n.report(); strings.Contains(fmt.Sprint(report.Problems, report.Warnings), "NetworkPolic") {
			t.Errorf("problems %v, warnings %v", report.Problems, report.Warnings)
		}
	})
	n.subtest("egress", func(*testing.T) {
		n.kubectlIn(networkPolicy("client", "client", "policyTypes: [Egress]"), "apply", "-f", "-")
		n.eventually("everything is blocked", allOf(blocked(client), client.drops(lanAddress+":80"), client.drops(gateway+":53"), client.drops(api)))
		n.kubectlIn(networkPolicy("client", "client", `policyTypes: [Egress], egress: [
  {to: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, podSelector: {matchLabels: {k8s-app: kube-dns}}}], ports: [{port: 53, protocol: UDP}, {port: 53}]},
  {to: [{ipBlock: {cidr: 10.212.1.1/32}}], ports: [{port: 443}]},
  {to: [{podSelector: {}}], ports: [{port: 8000, endPort: 8100}]},
  {to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8, `+hostAddress+`/32]}}]}]`), "apply", "-f", "-")
		n.eventually("DNS, the API, the peer and the LAN are admitted", allOf(
			reaches(client), client.resolves(gateway, "example.test. A", lanAddress),
			client.reachesTLS(api), client.reachesTLS("10.212.1.1:443"), client.serves(lanAddress+":80"),
		))
		n.eventually("the host's other ports are not", allOf(client.drops(gateway+":2222"), client.drops(hostAddress+":2222"), other.serves(gateway+":2222")))
	})
	n.subtest("the first packet of a pod", func(*testing.T) {
		// Each fetches a page once, as soon as it starts.
		once := func(name, app, address string) string {
			return fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: %s}}, spec: {restartPolicy: Never, terminationGracePeriodSeconds: 1,\n"+
				"  containers: [{name: main, image: holdfast.local/demo:latest, args: [get, 'http://%s']}]}}\n", name, app, address)
		}
		n.write("jail.yaml", once("jailed", "jailed", lanAddress)+networkPolicy("jail", "jailed", "policyTypes: [Egress]")+once("peer", "client", toWeb[0]))
		phase := func(app, want string) func() error {
			return func() error {
				return containsAll(n.kubectl("get", "pods", "-l", "app="+app, "-o", "jsonpath={.items[*].status.phase}"), want)
			}
		}
		n.eventually("a new peer is admitted", phase("client", "Succeeded"))
		n.eventually("the isolated pod fails", phase("jailed", "Failed"))
		n.remove("jail.yaml")
	})
	n.subtest("flush and restart", func(t *testing.T) {
		w.host.run(t, "nft flush ruleset")
		n.eventually("the rules return", allOf(other.drops(toWeb[0]), reaches(client), n.hasNoProblem))
		before := containers(n.running("web"))
		kill(t, n.report().PID)
		if err := allOf(blocked(other), reaches(client))(); err != nil {
			t.Errorf("without an agent: %v", err)
		}
		withoutFailure(t, allOf(other.drops(toWeb[0]), client.serves(toWeb[1]), client.resolves(gateway, "example.test. A", lanAddress)), func() { n.up() })
		if after := containers(n.running("web")); after != before {
			t.Errorf("containers %s, were %s", after, before)
		}
	})
	n.subtest("the kernel rejects the rules", func(t *testing.T) {
		w.host.run(t, fmt.Sprintf("nft 'delete table %s; add table %[1]s; add chain %[1]s forward { type filter hook output priority 7; }'", table))
		n.eventually("it is a problem", n.hasProblem("cannot enforce NetworkPolicies"))
		n.kubectlIn(backendPod("selected", "web", "")+backendPod("unselected", "other", ""), "apply", "-f", "-")
		n.running("unselected")
		n.eventually("the selected pod waits", func() error {
			return containsAll(n.kubectl("get", "pod", "selected", "-o", "jsonpath={.status.containerStatuses[0].state}"), "waiting", "apply NetworkPolicy")
		})
		w.host.run(t, "nft delete table "+table)
		n.running("selected")
		n.kubectl("delete", "pod", "selected", "unselected")
	})
	n.subtest("enforcement is off", func(t *testing.T) {
		kill(t, n.report().PID)
		n.flags = w.configFlags(t, append(settings, "network: {enforcePolicies: false}")...)
		n.up()
		n.eventually("it warns and cuts nothing off", allOf(n.hasWarning(`NetworkPolicy "default/web" is not enforced`), hasNoTable, reaches(other)))
		if out := n.kubectlIn(networkPolicy("new", "new", "policyTypes: [Ingress]"), "apply", "-f", "-"); !strings.Contains(out, "is not enforced") {
			t.Errorf("no warning: %s", out)
		}
		kill(t, n.report().PID)
		n.flags = w.configFlags(t, settings...)
		n.up()
		n.eventually("the default is to enforce", allOf(other.drops(toWeb[0]), reaches(client)))
	})
	n.subtest("removal", func(*testing.T) {
		n.kubectl("delete", "networkpolicies", "--all")
		n.eventually("the last policy takes the table along", allOf(hasNoTable, reaches(other)))
		n.kubectlIn(networkPolicy("web", "web", "policyTypes: [Ingress]"), "apply", "-f", "-")
		n.eventually("a new one brings it back, for the check of leaks", other.drops(toWeb[0]))
	})
}

func TestNetworkPolicyWithADamagedStore(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	n.write("web.yaml", hostPortPod+networkPolicy("web", "web", "ingress: [{from: [{ipBlock: {cidr: 198.51.100.7/32}}]}]"))
	isolated := allOf(w.host.serves("127.0.0.1:8000", "from web"), w.lan.drops(hostAddress+":8000"))
	n.eventually("the static pod is isolated", isolated)
	n.holdfast("down")
	if err := os.WriteFile(n.openInstance().Path("etcd", "member", "snap", "db"), []byte(strings.Repeat("x", 1<<16)), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := n.tryUp(); err == nil {
		t.Fatalf("the damage was not noticed:\n%s", out)
	}
	n.eventually("it starts without the API, and is isolated again", isolated)
	n.holdfast("down") // the check of a running node's leaks needs the API
}
