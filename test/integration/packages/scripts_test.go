//go:build full

package packages

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/release"
	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A host runs systemd and has a private /usr and empty package databases.
type host struct {
	*systemdhost.Host
	t *testing.T
}

func newHost(t *testing.T) host {
	testenv.Need(t, "root", "runtime", systemdhost.Systemd)
	h := host{&systemdhost.Host{Dir: t.TempDir()}, t}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(h.Logs())
		}
		if err := h.CutPower(t.Context()); err != nil {
			t.Error(err)
		}
	})
	if err := h.Boot(t.Context()); err != nil {
		t.Fatal(err)
	}
	h.sh(`mkdir "$1/usr" "$1/usr.work"
		mount -t overlay -o "lowerdir=/usr,upperdir=$1/usr,workdir=$1/usr.work" usr /usr
		mount --bind /etc/units /usr/lib/systemd/system
		rm -f /usr/sbin/policy-rc.d /usr/bin/holdfast /usr/local/bin/holdfast
		mkdir -p /var/lib/dpkg/info /var/lib/dpkg/updates; touch /var/lib/dpkg/status`, h.Dir)
	return h
}

// sh runs a script with arguments, which must succeed, and returns its output.
func (h host) sh(script string, args ...string) string {
	h.t.Helper()
	out, err := h.try(script, args)
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

func (h host) eventually(script string, args ...string) {
	h.t.Helper()
	testkit.Eventually(h.t, script, func() error {
		_, err := h.try(script, args)
		return err
	})
}

func (h host) try(script string, args []string) (string, error) {
	const clean = "unset HOLDFAST_ROOT_DIR HOLDFAST_RUNTIME_DIR KUBECONFIG\n"
	return h.Run(context.WithoutCancel(h.t.Context()), append([]string{"sh", "-ec", clean + script, "sh"}, args...)...)
}

// TestScripts takes a node through installation, upgrade, removal and a second installation.
func TestScripts(t *testing.T) {
	for _, c := range []struct{ format, tool, install, remove string }{
		{"deb", "dpkg", `dpkg --force-depends --install "$1"`, "dpkg --remove holdfast"},
		{"rpm", "rpm", `rpm --dbpath /var/lib/rpm --nodeps --upgrade "$1"`, "rpm --dbpath /var/lib/rpm --erase holdfast"},
	} {
		t.Run(c.format, func(t *testing.T) {
			testenv.Need(t, c.tool)
			h := newHost(t)
			first, second := release.Package(t, "1.0.0-rc.1", c.format), release.Package(t, "1.0.0", c.format)
			const (
				holdfast   = "/usr/bin/holdfast"
				notes      = holdfast + " kubectl exec $(" + holdfast + " kubectl get pods -o name | grep notes) -- /demo "
				agent      = "systemctl show --value -p MainPID holdfast"
				containers = "pgrep -f '^/demo '"
			)

			h.sh(c.install, first)
			h.sh("systemctl is-enabled holdfast; cp /usr/share/holdfast/examples/storage.yaml /var/lib/holdfast/manifests")
			h.eventually(notes + "write /data/note retained")
			h.sh(holdfast + " kubectl create secret generic only-in-the-api")

			oldAgent, oldContainers := h.sh(agent), h.sh(containers)
			if out := h.sh(c.install, second); strings.Contains(out, "downgrading") {
				t.Errorf("a release sorts before its candidate:\n%s", out)
			}
			h.eventually(notes + "cat /data/note")
			if h.sh(agent) == oldAgent {
				t.Error("the upgrade did not restart the agent")
			}
			if got := h.sh(containers); got != oldContainers {
				t.Errorf("the upgrade changed the containers' processes from %q to %q", oldContainers, got)
			}

			h.sh(c.remove)
			if left := h.sh(`pgrep -af '^/demo |^/usr/(bin|libexec)/holdfast' || true; find /etc/systemd/system /usr/libexec -name 'holdfast*'`); left != "" {
				t.Errorf("left after the removal:\n%s", left)
			}

			h.sh(c.install, second)
			h.eventually(notes + "cat /data/note | grep retained")
			h.sh(holdfast + " kubectl get secret only-in-the-api")
		})
	}
}

// TestScriptsLeaveStoppedNodeStopped checks the cases in which a package must not start a node.
func TestScriptsLeaveStoppedNodeStopped(t *testing.T) {
	testenv.Need(t, "dpkg")
	h := newHost(t)
	deb := release.Package(t, "1.0.0", "deb")
	for _, c := range []struct{ name, before, after string }{
		{"a cluster's node", `printf '[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n' >/etc/units/kubelet.service; systemctl enable kubelet`, "systemctl disable kubelet"},
		{"an upgrade", "systemctl enable holdfast", "dpkg --purge holdfast"},
		{"a masked unit", "systemctl mask holdfast", "dpkg --purge holdfast"},
	} {
		h.sh(c.before)
		h.sh(`dpkg --force-depends --install "$1"`, deb)
		if got := h.sh("systemctl is-active holdfast || true"); got != "inactive" {
			t.Fatalf("%s: the unit is %s", c.name, got)
		}
		h.sh(c.after)
	}
}
