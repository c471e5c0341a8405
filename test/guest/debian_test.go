//go:build guest

package guest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/guest"
	"github.com/holdfast-dev/holdfast/test/harness/release"
)

// outside adds a neighbour on a second network, whose packets pass the host's firewall.
const outside = `ip netns add outside
ip link add lan type veth peer name eth0 netns outside
ip address add 192.0.2.1/24 dev lan; ip link set lan up
ip -n outside address add 192.0.2.2/24 dev eth0; ip -n outside link set eth0 up`

// TestDebian follows a user on a host with systemd and firewalld: install the deb, run an
// application, reload the firewall, upgrade, reboot, remove.
func TestDebian(t *testing.T) {
	m := newDebian(t, guest.DebianConfig{Files: map[string]string{
		"/srv/first.deb":  release.Package(t, "1.0.0", "deb"),
		"/srv/second.deb": release.Package(t, "1.1.0", "deb"),
	}})
	n := &node{t: t, m: m}
	bootDebian(t, m)
	n.dumpOnFailure("journalctl -n 80 -u firewalld; ps -f --deselect --ppid 2; iptables-save")
	n.expectUsersHost()
	sh(t, m, outside)

	t.Log("install")
	// apt would first compute four checksums of the file, which takes minutes under emulation.
	// TestApt in test/integration/packages covers it.
	sh(t, m, "dpkg --install /srv/first.deb; cd /usr/share/holdfast/examples; cp hello.yaml storage.yaml /var/lib/holdfast/manifests")
	n.await("holdfast kubectl exec notes-guest -- /demo write /data/note retained", "")
	n.expectServing()
	const containers = "pgrep -f '^/demo (serve|sleep)'"
	before := sh(t, m, containers)
	if got := sh(t, m, "cat /proc/$(pgrep -f '^/demo serve')/attr/current"); !strings.Contains(got, "(enforce)") {
		t.Errorf("the container's AppArmor profile is %q", got)
	}

	t.Log("reload the firewall")
	// The deadline of firewall-cmd would not survive a stall of the host.
	sh(t, m, "busctl call --timeout=infinity org.fedoraproject.FirewallD1 /org/fedoraproject/FirewallD1 org.fedoraproject.FirewallD1 reload")
	n.expectServing()

	t.Log("upgrade")
	const agent = "systemctl show --value -p MainPID holdfast"
	oldAgent := sh(t, m, agent)
	sh(t, m, "dpkg --install /srv/second.deb")
	n.expectServing()
	if sh(t, m, agent) == oldAgent {
		t.Error("the upgrade did not restart the agent")
	}
	if got := sh(t, m, containers); got != before {
		t.Errorf("the containers' processes changed from %q to %q", before, got)
	}

	t.Log("reboot")
	if err := m.ShutDown(); err != nil {
		t.Fatal(err)
	}
	bootDebian(t, m)
	sh(t, m, outside)
	n.expectServing()
	n.await("holdfast kubectl exec notes-guest -- /demo cat /data/note", "retained")

	t.Log("remove")
	sh(t, m, "dpkg --purge holdfast")
	if left := sh(t, m, `pgrep -af '^/demo |^/usr/(bin|libexec)/holdfast' || true; find /etc /usr -name '*holdfast*'`); left != "" {
		t.Errorf("left after the removal:\n%s", left)
	}
	if got := sh(t, m, "find /var/lib/holdfast/volumes -name note -exec cat {} +"); got != "retained\n" {
		t.Errorf("the claim's data after the removal: %q", got)
	}
}

// dumpOnFailure logs the state of a packaged node, and the output of a script, if the test fails.
func (n *node) dumpOnFailure(script string) {
	n.t.Cleanup(func() {
		if n.t.Failed() {
			result, err := n.m.Run(context.WithoutCancel(n.t.Context()), guest.Command{Timeout: waitTimeout, Argv: []string{
				"sh", "-c", script + "\njournalctl -n 80 -u holdfast; holdfast status -o wide",
			}})
			n.t.Logf("%v\n%s%s", err, result.Stdout, result.Stderr)
		}
	})
}

func (n *node) expectUsersHost() {
	n.t.Helper()
	n.await("stat -fc %T /sys/fs/cgroup", "cgroup2fs")
	n.await("cat /sys/kernel/security/apparmor/profiles", "(enforce)")
	n.await("nft list tables", "firewalld")
	n.await("ip -4 address", "dynamic")
	n.await("cat /etc/resolv.conf", "nameserver 127.0.0.53")
}

// expectServing waits until hello.yaml's Service responds to the host, to a pod and to a neighbour,
// and the node reports no problems.
func (n *node) expectServing() {
	n.t.Helper()
	n.await("curl -sS -m 20 localhost:8000", "hello from")
	n.await("holdfast kubectl exec notes-guest -- /demo get http://hello:8000", "hello from")
	n.await("ip netns exec outside curl -sS -m 20 192.0.2.1:8000", "hello from")
	n.expectHealthy()
}

// await waits until a script succeeds and prints want.
func (n *node) await(script, want string) {
	n.t.Helper()
	n.eventually(script, []string{"sh", "-ec", script}, func(stdout string) bool { return strings.Contains(stdout, want) })
}
