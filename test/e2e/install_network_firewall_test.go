//go:build full

package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/fakes/logind"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// hostPortPod is a pod named web of the demo server, on port 8000 of the host.
const hostPortPod = `---
{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: main, image: holdfast.local/demo:latest, imagePullPolicy: Never, args: [serve],
    env: [{name: POD_NAME, value: web}], ports: [{containerPort: 8080, hostPort: 8000}]}]}}
`

// deployEveryPath runs a server and a client, and returns a check of every path that a firewall can
// cut.
func (w *isolatedHost) deployEveryPath(t *testing.T, n *node) (connected func() error) {
	t.Helper()
	w.lan.serveHTTP(t, lanAddress+":80", "lan")
	n.kubectlIn(hostPortPod+backendPod("client", "client", ""), "apply", "-f", "-")
	service := n.applyService("web", "selector: {app: web}, type: NodePort, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]")
	web, client := n.running("web").Status.PodIP, n.podNetns(n.running("client"))
	gateway := n.openInstance().Gateway().String()
	api := gateway + n.report().API[strings.LastIndex(n.report().API, ":"):]
	checks := []func() error{
		client.serves(lanAddress+":80", "lan "+hostAddress),
		client.serves(web+":8080", "from web"),
		client.serves(service+":80", "from web"),
		client.resolves(gateway, "example.test. A", lanAddress),
		w.host.serves(web+":8080", "from web"),
		w.host.serves("127.0.0.1:8000", "from web"),
		w.lan.serves(hostAddress+":8000", "from web"),
		w.lan.serves(hostAddress+":30080", "from web"),
		func() error {
			_, err := client.get(api)
			return containsAll(fmt.Sprint(err), "HTTP request to an HTTPS server")
		},
		n.hasNoProblem,
	}
	connected = func() error {
		for _, check := range checks {
			if err := check(); err != nil {
				return err
			}
		}
		return nil
	}
	n.eventually("every path works", connected)
	return connected
}

func TestFirewallFlush(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	w := newIsolatedHost(t)
	n := w.startNode(t)
	connected := w.deployEveryPath(t, n)
	in := n.openInstance()
	guarded := func() error {
		rules := w.host.run(t, "iptables -S")
		return containsAll(rules, "-A INPUT -j HOLDFAST-"+in.ID+"-S-INPUT", "-d 127.0.0.0/8 -i "+in.Bridge()+" -m conntrack ! --ctstate RELATED,ESTABLISHED,DNAT -j DROP")
	}
	for _, damage := range []string{
		"nft flush ruleset",
		"iptables -t nat -F PREROUTING; iptables -t nat -F OUTPUT",
		"iptables -t nat -F; iptables -F",
		"echo 0 > /proc/sys/net/ipv4/ip_forward",
		"ip link delete " + in.Bridge(),
	} {
		w.host.run(t, damage)
		n.eventually("recovery from "+damage, connected)
		n.eventually("the host's loopback is guarded after "+damage, guarded)
	}

	n.subtest("saved rules of a replaced pod", func(t *testing.T) {
		saved := filepath.Join(t.TempDir(), "rules")
		w.host.run(t, "iptables-save > "+saved)
		n.kubectl("delete", "pod", "web")
		n.kubectlIn(hostPortPod, "apply", "-f", "-")
		n.running("web")
		n.eventually("the Service has the new pod", w.lan.serves(hostAddress+":30080", "from web"))
		w.host.run(t, "iptables-restore < "+saved)
		n.eventually("the host port has the new pod", w.lan.serves(hostAddress+":8000", "from web"))
		n.eventually("the Service has the new pod again", w.lan.serves(hostAddress+":30080", "from web"))
	})
	n.subtest("flush while the agent is stopped", func(t *testing.T) {
		kill(t, n.report().PID)
		w.host.run(t, "nft flush ruleset")
		n.up()
		n.eventually("the host port is back", w.lan.serves(hostAddress+":8000", "from web"))
	})
}

func TestNftablesFirewall(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	w := newIsolatedHost(t)
	n := w.startNode(t)
	connected := w.deployEveryPath(t, n)
	for _, hook := range []string{"input", "forward", "output"} {
		chain := "inet site " + hook
		w.host.run(t, fmt.Sprintf(`nft 'add table inet site; add chain %s { type filter hook %s priority 0; policy drop; }
			add rule %[1]s ct state established,related accept'`, chain, hook))
		if hook != "forward" {
			w.host.run(t, fmt.Sprintf(`nft 'add rule %s %cifname { lo, eth0 } accept'`, chain, hook[0]))
		}
		n.eventually("a problem names the chain", n.hasProblem(chain))
		if out, _ := n.try("doctor"); !strings.Contains(out, chain) {
			t.Errorf("the doctor does not name the chain %s:\n%s", chain, out)
		}
		remedy := regexp.MustCompile(`nft '[^']+'`).FindString(fmt.Sprint(n.report().Problems))
		w.host.run(t, remedy)
		n.eventually("every path works after "+remedy, connected)
	}
}

// TestUnreadableFirewall gives the node an nft that crashes, as an old one does on the sets of a newer one.
func TestUnreadableFirewall(t *testing.T) {
	t.Parallel()
	testenv.Need(t, "nft")
	w := newIsolatedHost(t)
	n := w.startNode(t)
	dir := t.TempDir()
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "nft"), []byte("#!/bin/sh\nkill -KILL $$"), 0o755))
	n.env = append(n.env, "PATH="+dir+":"+os.Getenv("PATH"))
	n.holdfast("down")
	n.up()

	w.host.run(t, "nft 'add table inet site; add chain inet site input { type filter hook input priority 0; }'")
	if p := n.awaitProblem(health.PodNetworkFailed, ""); p.Severity != health.Warning || !strings.Contains(p.Message, "cannot read") {
		t.Errorf("got %+v, want a warning", p)
	}
	w.host.run(t, "nft delete table inet site")
	n.awaitEnd(health.PodNetworkFailed, "")
}

// A firewalld is Debian's daemon on an isolated host, with a private bus, /run and configuration.
type firewalld struct {
	host *isolatedHost
	bus  string // the environment variable
	dir  string
}

func (w *isolatedHost) newFirewalld(t *testing.T) firewalld {
	t.Helper()
	testenv.Need(t, "firewalld", "firewall-cmd", "unshare")
	f := firewalld{w, "DBUS_SYSTEM_BUS_ADDRESS=" + logind.Start(t).Address(), t.TempDir()}
	if err := os.WriteFile(filepath.Join(f.dir, "firewalld.conf"), []byte("DefaultZone=public\nCleanupModulesOnExit=no\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	return f
}

func (f firewalld) start(t *testing.T, n *node) (stop func()) {
	t.Helper()
	// Copies of other tests' mounts would keep their devices busy.
	const script = `grep -o " ${TMPDIR:-/tmp}/[^ ]*" /proc/self/mounts | xargs -r umount -l; umount -lR /run/* 2>/dev/null
		mount -t tmpfs run /run && exec firewalld --nofork --nopid --system-config "$0" --log-target console`
	cmd := exec.Command("nsenter", "--net="+string(f.host.host), "unshare", "--mount", "--propagation", "private", "sh", "-c", script, f.dir)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), f.bus), t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stop = func() {
		if cmd.ProcessState == nil {
			if err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait()); err != nil {
				t.Errorf("stop firewalld: %v", err)
			}
		}
	}
	t.Cleanup(stop)
	n.eventually("firewalld runs", func() error {
		_, err := f.command(t, "--state")
		return err
	})
	return stop
}

func (f firewalld) command(t *testing.T, args ...string) (string, error) {
	return runEnv(t, []string{f.bus}, "", "firewall-cmd", args...)
}

func TestFirewalld(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	f := w.newFirewalld(t)
	n := w.newNode(t)
	n.env = append(n.env, f.bus)
	firewallCmd := func(args ...string) string {
		t.Helper()
		out, err := f.command(t, args...)
		if err != nil {
			t.Fatalf("firewall-cmd %v: %v\n%s", args, err, out)
		}
		return out
	}
	stop := f.start(t, n)
	firewallCmd("--add-port", "4444/tcp")
	if out, _ := n.try("doctor", "-o", "wide"); !strings.Contains(out, "adds its bridge to the zone trusted") {
		t.Errorf("the doctor does not mention the zone:\n%s", out)
	}
	n.up()
	connected := w.deployEveryPath(t, n)
	bridge := n.openInstance().Bridge()
	firewallCmd("--query-port", "4444/tcp") // the administrator's runtime rules are retained

	for _, reload := range []string{"--reload", "--complete-reload"} {
		firewallCmd(reload)
		n.eventually("recovery from "+reload, connected)
	}
	stop()
	stop = f.start(t, n)
	defer stop() // before the bus ends with the test's context, upon which firewalld exits with 1
	n.eventually("recovery from a restart", connected)

	// A direct rule is one of iptables. firewalld's own table accepts every translated connection.
	rule := strings.Fields("ipv4 filter FORWARD 0 -i eth0 -j DROP")
	firewallCmd(append([]string{"--direct", "--add-rule"}, rule...)...)
	n.eventually("the direct rule holds", allOf(w.lan.drops(hostAddress+":8000"), w.lan.drops(hostAddress+":30080")))
	firewallCmd(append([]string{"--direct", "--remove-rule"}, rule...)...)
	n.eventually("recovery from the direct rule", connected)

	// The administrator's choice of a zone is respected, and its effect reported.
	firewallCmd("--zone", "block", "--change-interface", bridge)
	n.eventually("a problem has the remedy", n.hasProblem("inet firewalld", "--zone trusted --change-interface "+bridge))
	firewallCmd("--zone", "trusted", "--change-interface", bridge)
	n.eventually("recovery from the zone", connected)

	n.holdfast("uninstall", "--yes")
	if zones := firewallCmd("--get-active-zones"); strings.Contains(zones, bridge) {
		t.Errorf("after uninstall:\n%s", zones)
	}
}

func TestIPTablesOutputPolicy(t *testing.T) {
	t.Parallel()
	w := newIsolatedHost(t)
	n := w.startNode(t)
	connected := w.deployEveryPath(t, n)
	w.host.run(t, `iptables -A OUTPUT -o lo -j ACCEPT; iptables -A OUTPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
		iptables -A OUTPUT -p udp --dport 53 -j ACCEPT; iptables -A OUTPUT -p tcp -m multiport --dports 53,443 -j ACCEPT; iptables -P OUTPUT DROP`)
	const remedy = "iptables -I OUTPUT -o hf-+ -j ACCEPT"
	n.eventually("a problem has the rule to add", n.hasProblem("the iptables chain OUTPUT drops connections from the host to pods", remedy))
	if out, _ := n.try("doctor"); !strings.Contains(out, remedy) {
		t.Errorf("the doctor does not give the rule:\n%s", out)
	}
	w.host.run(t, remedy)
	n.eventually("every path works", connected)
	n.eventually("the Services' rules come first again", func() error {
		return containsAll(w.host.run(t, "iptables -S OUTPUT 1"), "-j HOLDFAST-")
	})
}
