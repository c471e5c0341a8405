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
