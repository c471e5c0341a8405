package claimdata

import (
	"errors"
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func isMissingDisk(err error) bool {
	_, ok := errors.AsType[*presence.MissingDiskError](err)
	return ok
}

func allUsed(string) bool { return true }

// unmountedVolume returns a volume that a pod has used on a disk which is gone.
func unmountedVolume(t *testing.T) (*testNode, *Volume) {
	t.Helper()
	testenv.Need(t, "root")
	n := newTestNode(t)
	disktest.Tmpfs(t, n.path("disk"))
	v := n.hostPath("db", "disk/db", oldFiles())
	testkit.Must(t, n.checkMount(New(n.cfg), v))
	disktest.Unmount(t, n.path("disk"))
	testkit.Must(t, os.Mkdir(v.Path, 0o755)) // as DirectoryOrCreate does
	return n, v
}

func TestMissingDisk(t *testing.T) {
	n, v := unmountedVolume(t)
	gate := New(n.cfg)
	if err := n.checkMount(gate, v); !isMissingDisk(err) {
		t.Errorf("a pod: got %v", err)
	}
	if _, _, err := n.read(v, SessionConfig{}); !isMissingDisk(err) {
		t.Errorf("a backup: got %v", err)
	}
	if err := n.restore(archiveOf(v), Overwrite, v); !isMissingDisk(err) {
		t.Errorf("a restore: got %v", err)
	}
	switch got := gate.Problems(allUsed); {
	case len(got) != 1:
		t.Errorf("got the problems %v, want one", got)
	case got[0].Code != health.VolumeDiskMissing:
		t.Errorf("code: got %v, want %v", got[0].Code, health.VolumeDiskMissing)
	case !got[0].IsError():
		t.Errorf("the problem is not an error: %v", got[0])
	}

	testkit.Must(t, New(n.cfg).Takeover(v.Path))
	if got := gate.Problems(allUsed); len(got) > 0 {
		t.Errorf("after the takeover: got %v", got)
	}
	testkit.Must(t, n.checkMount(gate, v))
	wantError(t, gate.Takeover(n.path("mistyped")), "is not the hostDir")
}

func TestMissingDiskWithoutWaiting(t *testing.T) {
	n, v := unmountedVolume(t)
	n.cfg.WaitForDisks = false
	gate := New(n.cfg)
	testkit.Must(t, n.checkMount(gate, v))
	if got := gate.Problems(allUsed); len(got) != 1 || got[0].IsError() {
		t.Errorf("got %v, want a warning", got)
	}
	if _, _, err := n.read(v, SessionConfig{}); !isMissingDisk(err) {
		t.Errorf("a backup after the pod has started: got %v", err)
	}
	if got := gate.Problems(func(string) bool { return false }); len(got) > 0 {
		t.Errorf("without a pod: got %v", got)
	}
}

func TestMissingDiskOfHostDirectory(t *testing.T) {
	testenv.Need(t, "root")
	for name, waits := range map[string]bool{"the default": true, "without waiting": false} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.cfg.WaitForDisks = waits
			gate, dir := New(n.cfg), n.path("disk/photos")
			disktest.Tmpfs(t, n.path("disk"))
			testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))
			if missing := gate.MissingDisk(dir); missing != nil {
				t.Errorf("while the disk is mounted: got %v", missing)
			}
			disktest.Unmount(t, n.path("disk"))
			if missing := gate.MissingDisk(dir + "/2026"); missing == nil || missing.Dir() != dir || missing.Waits != waits {
				t.Errorf("got %v, want the volume %s, and to wait: %t", missing, dir, waits)
			}

			if err := gate.CheckHostPath(t.Context(), dir, true); isMissingDisk(err) != waits {
				t.Errorf("got %v, want to wait: %t", err, waits)
			}
			switch got := gate.Problems(allUsed); {
			case len(got) != 1:
				t.Errorf("got the problems %v, want one", got)
			case got[0].Field != dir:
				t.Errorf("field: got %q, want %q", got[0].Field, dir)
			case got[0].IsError() != waits:
				t.Errorf("is an error: got %v, want %v", got[0].IsError(), waits)
			}

			testkit.Must(t, gate.Takeover(dir))
			testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))
			if got := gate.Problems(allUsed); len(got) > 0 {
				t.Errorf("after the takeover: got %v", got)
			}
		})
	}
}

// TestDiskHidesDirectoryOfAnotherEngine mounts a disk over a directory that no pod of the node has open.
// For the node's own pods, see TestDiskIsMountedLate in test/e2e.
func TestDiskHidesDirectoryOfAnotherEngine(t *testing.T) {
	testenv.Need(t, "root", "pivot_root")
	n := newTestNode(t)
	gate, dir := New(n.cfg), n.path("disk/photos")
	files{}.write(t, dir)
	testkit.Must(t, gate.CheckHostPath(t.Context(), dir, true))
	startContainer(t, dir, "ro")
	disktest.Tmpfs(t, n.path("disk"))

	if got := gate.OutdatedMounts(PodMounts{dir: {{ContainerID: "abc", Point: "/data"}}}); len(got) > 0 {
		t.Errorf("got the problems %v", got)
	}
}

func TestRestoredNodeWaitsForDisk(t *testing.T) {
	n, v := unmountedVolume(t)
	records, err := New(n.cfg).Disks.Volumes()
	testkit.Must(t, err)
	testkit.Must(t, os.RemoveAll(n.cfg.Owner.StateDir))
	testkit.Must(t, New(n.cfg).AddMounts(records))
	if err := n.checkMount(New(n.cfg), v); !isMissingDisk(err) {
		t.Errorf("got %v", err)
	}
}

func TestMissingDestination(t *testing.T) {
	testenv.Need(t, "root")
	n := newTestNode(t)
	gate, dir := New(n.cfg), n.path("usb/snapshots")
	disktest.Tmpfs(t, n.path("usb"))
	testkit.Must(t, gate.Disks.CheckDestination(dir))
	disktest.Unmount(t, n.path("usb"))
	if err := gate.Disks.CheckDestination(dir); !isMissingDisk(err) {
		t.Errorf("got %v", err)
	}
	testkit.Must(t, gate.Takeover(dir))
	testkit.Must(t, gate.Disks.CheckDestination(dir))
}
