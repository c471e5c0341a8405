package claimdata

import (
	"os"
	"testing"
	"time"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestPathsBelowAutomountPointAreNotTouched(t *testing.T) {
	dir := realPath(t.TempDir())
	testkit.Must(t, os.Symlink("target", dir+"/link"))
	root := &mountinfo.Info{Mountpoint: "/", FSType: "ext4"}
	point := &mountinfo.Info{Mountpoint: dir, FSType: "autofs"}
	disk := &mountinfo.Info{Mountpoint: dir, FSType: "ext4"}
	for name, tc := range map[string]struct {
		mounts []*mountinfo.Info
		want   string
	}{
		"nothing is mounted":  {[]*mountinfo.Info{root, point}, "/link"},
		"the disk is mounted": {[]*mountinfo.Info{root, point, disk}, "/target"},
	} {
		if got := resolveAmong(tc.mounts, dir+"/link"); got != dir+tc.want {
			t.Errorf("%s: got %s, want %s", name, got, dir+tc.want)
		}
	}
}

// TestAbsentAutomountDisk lets a hung FUSE filesystem stand in for the automount point, because not every kernel has autofs.
func TestAbsentAutomountDisk(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	n.cfg.WaitForDisks = false
	point, dir := n.path("usb"), n.path("usb/photos")
	claim := n.hostPath("db", "usb/db", oldFiles())
	fs := hangingfs.Mount(t, point)
	gate := New(n.cfg)
	gate.mounts = func() ([]*mountinfo.Info, error) {
		mounts, err := diskprobe.Mounts()
		for _, m := range mounts {
			if m.Mountpoint == point && m.FSType == "fuse.hangingfs" {
				m.FSType = "autofs"
			}
		}
		return mounts, err
	}

	// The top of an indirect map responds, and a failed mount is an error.
	testkit.Must(t, gate.CheckAutomount(t.Context(), point))
	wantError(t, gate.CheckAutomount(t.Context(), dir), "automount point "+point)

	gate.serverTimeout = time.Millisecond
	fs.Hang()
	defer fs.Answer()
	testkit.Must(t, gate.CheckAutomount(t.Context(), n.path("srv")))
	wantError(t, gate.CheckAutomount(t.Context(), dir), "automount point "+point)
	wantError(t, n.checkMount(gate, claim), "automount point "+point)
	wantError(t, gate.CheckResponds(t.Context(), dir), "automount point "+point)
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
	testkit.Must(t, gate.CheckAutomount(t.Context(), dir))
}
