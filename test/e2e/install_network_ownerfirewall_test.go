//go:build full

package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// dockerChains has the shape of Docker's rules in FORWARD, which it inserts at the top when it starts.
const dockerChains = `iptables -P FORWARD DROP; iptables -N DOCKER; iptables -N DOCKER-FORWARD; iptables -N DOCKER-USER
	iptables -A DOCKER ! -i docker0 -o docker0 -j DROP
	iptables -A DOCKER-FORWARD -o docker0 -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
	iptables -A DOCKER-FORWARD -o docker0 -j DOCKER; iptables -A DOCKER-FORWARD -i docker0 -j ACCEPT; iptables -A DOCKER-USER -j RETURN
	iptables -I FORWARD -j DOCKER-FORWARD; iptables -I FORWARD -j DOCKER-USER`

// cloudImage has the rules with which some providers' images start.
const cloudImage = `iptables -A INPUT -m state --state RELATED,ESTABLISHED -j ACCEPT; iptables -A INPUT -i lo -j ACCEPT
	iptables -A INPUT -p tcp -m state --state NEW --dport 22 -j ACCEPT
	iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited; iptables -A FORWARD -j REJECT --reject-with icmp-host-prohibited`

// newUFW returns the path of a command that runs the host's ufw with a private configuration and /run.
func newUFW(t *testing.T) string {
	t.Helper()
	testenv.Need(t, "ufw", "unshare")
	dir := t.TempDir()
	testkit.Must(t, os.CopyFS(filepath.Join(dir, "ufw"), os.DirFS("/etc/ufw")))
	// These two settings would change the whole machine.
	settings := read(t, "/etc/default/ufw") + "\nIPT_SYSCTL=\nIPT_MODULES=\n"
	script := fmt.Sprintf(`#!/bin/sh
exec unshare --mount --propagation private sh -ec 'mount --bind %[1]s/ufw /etc/ufw; mount --bind %[1]s/default /etc/default
	mount -t tmpfs run /run; exec ufw "$@"' ufw "$@"`, dir)
	writeTree(t, dir, map[string]string{"default/ufw": settings})
	command := filepath.Join(dir, "command")
	testkit.Must(t, os.WriteFile(command, []byte(script), 0o755))
	return command
}

// TestOwnersFirewall gives the host the usual firewalls in turn. None closes a published port by its default, each
// closes it by a rule that names something, and pods keep their connections to the outside.
func TestOwnersFirewall(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	n.kubectlIn(backendPod("on-host", "on-host", "hostNetwork: true,"), "apply", "-f", "-")
	n.applyService("balancer", "type: LoadBalancer, selector: {app: web}, ports: [{port: 7000, targetPort: 8080}]")
	n.applyService("on-host", "type: LoadBalancer, selector: {app: on-host}, ports: [{port: 7001, targetPort: 8080}]")
	n.kubectlIn(`---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: appliance, labels: {kubernetes.io/service-name: appliance}},
  addressType: IPv4, ports: [{name: "", port: 80}], endpoints: [{addresses: [`+lanAddress+`]}]}`, "apply", "-f", "-")
	n.applyService("appliance", "type: LoadBalancer, ports: [{port: 7002}]")
	everyPath := w.deployEveryPath(t, n)
	client := n.podNetns(n.running("client"))

	toPods := []string{"7000", "8000", "30080"}
	all := append([]string{"7001", "7002"}, toPods...)
	onPorts := func(ports []string, check func(address string) func() error) func() error {
		var checks []func() error
		for _, port := range ports {
			checks = append(checks, check(hostAddress+":"+port))
		}
		return allOf(checks...)
	}
	inside := allOf(client.serves(lanAddress+":80", "lan"), client.serves(hostAddress+":7001"), w.host.serves("127.0.0.1:7000"), w.host.serves("127.0.0.1:7001"))
	open := allOf(onPorts(all, func(address string) func() error { return w.lan.serves(address) }), inside, everyPath, namesClosedPorts(n, ""))

	// A rule is a command with its undoing. closes are the ports that it closes to the LAN, and named is how status
	// names the rule, if it closes them to everyone.
	type rule struct {
		add, remove string
		closes      []string
		named       string
	}
	iptables := func(flag, args string, closes []string, isNamed bool) rule {
		r := rule{"iptables " + flag + " " + args, "iptables -D " + args, closes, ""}
		if isNamed {
			r.named = "-A " + args
		}
		return r
	}
	try := func(t *testing.T, setup string, rules ...rule) {
		w.host.run(t, setup)
		n.eventually("the default closes nothing", open)
		for _, r := range rules {
			w.host.run(t, r.add)
			n.eventually(r.add+" holds", allOf(onPorts(r.closes, w.lan.drops), inside))
			if r.named != "" {
				n.eventually("status names "+r.add, namesClosedPorts(n, r.named, r.closes...))
			} else {
				n.eventually(r.add+" is no problem", namesClosedPorts(n, ""))
			}
			w.host.run(t, r.remove)
			n.eventually("the ports are open after "+r.remove, open)
		}
	}
	const reset = "iptables -P INPUT ACCEPT; iptables -P FORWARD ACCEPT; iptables -F; iptables -X; "

	n.subtest("iptables", func(t *testing.T) {
		try(t, "iptables -P FORWARD DROP",
			iptables("-A", "FORWARD -i eth0 -j DROP", toPods, true),
			iptables("-I", "FORWARD -i eth0 -j DROP", toPods, true),
			iptables("-A", "FORWARD -s "+lanAddress+" -j DROP", append([]string{"7002"}, toPods...), false),
			iptables("-A", "INPUT -i eth0 -j DROP", []string{"7001"}, true))
	})
	n.subtest("a final REJECT", func(t *testing.T) {
		try(t, reset+cloudImage, iptables("-I", "FORWARD -p tcp -m conntrack --ctorigdstport 7000 -j DROP", []string{"7000"}, true))
	})
	n.subtest("Docker", func(t *testing.T) {
		try(t, reset+"true")
		try(t, dockerChains, iptables("-I", "DOCKER-USER -i eth0 -j DROP", toPods, true))
		const list = "iptables -F DOCKER-USER; iptables -A DOCKER-USER -m conntrack --ctstate ESTABLISHED -j RETURN; "
		// Docker has started after the node, and the list does not have the pods.
		try(t, list+"iptables -A DOCKER-USER -s "+lanAddress+" -j RETURN; iptables -A DOCKER-USER -j DROP",
			rule{"iptables -R DOCKER-USER 2 -s 192.0.2.0/24 -j RETURN", "iptables -R DOCKER-USER 2 -s " + lanAddress + " -j RETURN", toPods, ""})
	})
	n.subtest("ufw", func(t *testing.T) {
		ufw := newUFW(t) + " "
		route := func(args string, closes []string, named string) rule {
			return rule{ufw + "route " + args, ufw + "route delete " + args, closes, named}
		}
		try(t, reset+ufw+"--force enable",
			route("deny in on eth0", toPods, "-A ufw-user-forward -i eth0 -j DROP"),
			route("deny from any to any", toPods, "-A ufw-user-forward -j DROP"),
			route("deny from "+lanAddress, toPods, ""))
		try(t, ufw+"default reject routed; "+ufw+"default reject incoming; "+ufw+"reload",
			route("deny proto tcp to any port 8080", toPods, "-A ufw-user-forward -p tcp -m tcp --dport 8080 -j DROP"))
	})

	n.holdfast("uninstall", "--yes")
	if rules := w.host.run(t, "iptables -S"); strings.Contains(rules, "HOLDFAST") {
		t.Errorf("after uninstall:\n%s", rules)
	}
}

// namesClosedPorts returns a check that status reports exactly some ports as closed, each because of a rule.
func namesClosedPorts(n *node, rule string, ports ...string) func() error {
	return func() error {
		var messages []string
		for _, p := range n.problems() {
			if p.Code == health.PortClosedByFirewall {
				messages = append(messages, p.Message)
			}
		}
		namesAnother := func(message string) bool { return !strings.HasSuffix(message, rule) }
		all := strings.Join(messages, "\n")
		if strings.Count(all, "/TCP") != len(ports) || slices.ContainsFunc(messages, namesAnother) {
			return fmt.Errorf("got the warnings %q", messages)
		}
		return containsAll(all, ports...)
	}
}
