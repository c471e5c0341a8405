//go:build full

package e2e

import (
	"path/filepath"
	"testing"

	"github.com/holdfast-dev/holdfast/test/harness/systemdhost"
)

// TestBootDoesNotWaitForTheNode boots a host whose node never becomes ready, because its runtime is
// missing.
func TestBootDoesNotWaitForTheNode(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "--container-runtime-endpoint unix:///run/absent.sock", func(h *systemdhost.Host) error {
		return h.Enable("holdfast.service", read(t, filepath.Join(h.Dir, "etc/units/holdfast.service")))
	})
	if got := h.must("systemctl show --value -p ActiveState multi-user.target"); got != "active" {
		t.Errorf("multi-user.target is %s", got)
	}
	if got := h.must("systemctl show --value -p ActiveState holdfast"); got != "activating" {
		t.Errorf("the unit is %s, want it to wait for the runtime", got)
	}
}

// TestDamagedStoreUnderTheUnit checks that the unit starts and runs static pods without its store,
// and that a restore needs no other command.
func TestDamagedStoreUnderTheUnit(t *testing.T) {
	t.Parallel()
	h := bootHost(t, "", func(*systemdhost.Host) error { return nil })
	h.must("systemctl start holdfast; holdfast down; echo garbage >/var/lib/holdfast/etcd/member/snap/db")
	h.must("systemctl start holdfast")
	h.container()
	if err := containsAll(h.must("systemctl show -p StatusText -p StatusErrno holdfast"), "the store is damaged", "StatusErrno=117"); err != nil {
		t.Error(err)
	}
	if _, err := h.sh("holdfast restart"); err == nil {
		t.Error("holdfast restart succeeds without a store")
	}
	h.must("holdfast restore --empty; systemctl start holdfast; holdfast kubectl get nodes; holdfast down")
}
