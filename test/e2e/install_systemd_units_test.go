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

// The manual's "holdfast down" and "holdfast up --detach" must not take a node out of its unit.
func TestDetachBesideTheUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(*systemdhost.Host) error { return nil })
	const unitRunsAgent = `test "$(systemctl show --value -p MainPID holdfast)" = "$(cat /var/lib/holdfast/up.lock)"`
	h.must("systemctl enable --now holdfast; holdfast down; holdfast up --detach; " + unitRunsAgent)

	// Other flags start an agent of its own, beside which the unit can only retry.
	startBeside := func() {
		t.Helper()
		if err := containsAll(h.must("holdfast down; holdfast up --detach --api-port 0"), "outside holdfast.service", "HOLDFAST_ARGS"); err != nil {
			t.Error(err)
		}
		if out, err := h.sh("systemctl start holdfast"); err == nil {
			t.Fatalf("the unit started beside another agent: %s", out)
		}
	}
	startBeside()
	container := h.container()
	h.must("holdfast restart; " + unitRunsAgent)
	if got := h.container(); got != container {
		t.Errorf("after the restart the container is process %s, want %s", got, container)
	}
	startBeside()
	h.must("holdfast down")
	h.isDown()

	h.must("systemctl start holdfast; holdfast down; systemctl disable holdfast; holdfast up --detach")
	if state := h.must("systemctl show --value -p ActiveState holdfast"); state != "inactive" {
		t.Errorf("a disabled unit is %s", state)
	}
}

// An administrator's own unit runs "holdfast up --detach", which must not take it for a competitor.
func TestDetachAsStartCommand(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(h *systemdhost.Host) error {
		return h.Write("/etc/units/holdfast.service", "[Service]\nType=oneshot\nRemainAfterExit=yes\n"+
			"ExecStart="+holdfastBin+" up --detach\nExecStop="+holdfastBin+" down\n[Install]\nWantedBy=multi-user.target\n")
	})
	h.must("systemctl enable --now holdfast; systemctl restart holdfast")
	h.container()
	h.must("systemctl stop holdfast")
	h.isDown()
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
