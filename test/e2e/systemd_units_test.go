//go:build full

package e2e

import (
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// An administrator adds ExecStop so that stopping the unit stops the pods too.
func TestDownAsStopCommand(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		return h.Write("/etc/units/holdfast.service.d/stop.conf", "[Service]\nTimeoutStopSec=60\nExecStop="+holdfastBin+" down\n")
	})
	h.must("systemctl start holdfast")
	old := h.container()
	h.must("systemctl restart holdfast")
	if h.container() == old {
		t.Error("the restart did not stop the pod")
	}
	h.must("systemctl stop holdfast")
	h.isDown()
	if result := h.must("systemctl show --value -p Result holdfast"); result != "success" {
		t.Errorf("the unit's result is %s", result)
	}
}

// systemd forgets a transient unit as soon as it has stopped.
func TestUninstallUnderTransientUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(*systemdhost.Host) error { return nil })
	h.must("systemd-run --unit edge --service-type notify --property KillMode=process " + holdfastBin + " up --node-name edge-1")
	h.container()
	h.must("holdfast uninstall --yes; test ! -e /var/lib/holdfast/instance.json")
}

// A unit that has been given another root directory no longer belongs to the node that it ran.
func TestUninstallLeavesReassignedUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		return h.Write("/etc/edge.yaml", "{apiVersion: holdfast.dev/v1alpha1, kind: NodeConfiguration, rootDir: /var/lib/edge}")
	})
	for _, c := range []struct{ before, setting string }{
		{"holdfast down", "HOLDFAST_ROOT_DIR=/var/lib/edge"},
		{"holdfast down", "HOLDFAST_ARGS=--root-dir /var/lib/edge"},
		{"true", "HOLDFAST_ARGS=--config etc/edge.yaml"},
	} {
		h.must("rm /etc/default/holdfast; systemctl enable --now holdfast; " + c.before)
		out := h.must("echo " + c.setting + " >/etc/default/holdfast; holdfast uninstall --yes")
		h.isDown()
		if state, _ := h.sh("systemctl is-enabled holdfast"); state != "enabled" {
			t.Errorf("with %s the unit is %s after:\n%s", c.setting, state, out)
		}
	}
}
