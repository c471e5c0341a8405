package claimdata

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestAbsentAutomountDisk lets a hung FUSE filesystem stand in for the automount point, because not every kernel has autofs.
func TestAbsentAutomountDisk(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	n.cfg.WaitForDisks = false
	point, dir := n.path("usb"), n.path("usb/photos")
	claim := n.hostPath("db", "usb/db", oldFiles())
	fs := hangingfs.Mount(t, point)
	gate := New(n.cfg)
	gate.Disks.Mounts = func() (mounttable.Table, error) {
		mounts, err := mounttable.Read(nil)
		for _, m := range mounts {
			if m.Mountpoint == point && m.FSType == "fuse.hangingfs" {
				m.FSType = "autofs"
			}
		}
		return mounttable.NewTable(mounts), err
	}

	// The top of an indirect map responds, and a failed mount is an error.
	testkit.Must(t, gate.CheckHostPath(t.Context(), point, false))
	wantError(t, gate.CheckHostPath(t.Context(), dir, false), "automount point "+point)

	gate.Disks.Timeout = time.Millisecond
	fs.Hang()
	defer fs.Answer()
	testkit.Must(t, gate.CheckHostPath(t.Context(), n.path("srv"), false))
	wantError(t, gate.CheckHostPath(t.Context(), dir, false), "automount point "+point)
	wantError(t, n.checkMount(gate, claim), "automount point "+point)
	wantError(t, gate.Disks.CheckResponds(t.Context(), dir), "automount point "+point)
	problems := gate.Problems(allUsed)
	if len(problems) != 2 {
		t.Errorf("got %v, want a problem for the hostPath and one for the claim", problems)
	}
	for _, p := range problems {
		if p.Code != health.VolumeDiskMissing || !p.IsError() {
			t.Errorf("got %+v, want the error %s", p, health.VolumeDiskMissing)
		}
	}

	fs.Answer()
	disktest.Tmpfs(t, point)
	if got := gate.Problems(allUsed); len(got) > 0 {
		t.Errorf("with the disk mounted: got %v", got)
	}
	testkit.Must(t, gate.CheckHostPath(t.Context(), dir, false))
}
