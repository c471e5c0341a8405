package claimdata

import (
	"errors"
	"os"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMountCheck(t *testing.T) {
	recorded := Mount{Path: "/srv/data", Point: "/mnt/disk", Filesystem: "ext4 1"}
	const there, missing, replaced, hidden = "there", "missing", "replaced", "hidden"
	for name, test := range map[string]struct {
		now  dirState
		want string
	}{
		"the disk is mounted":              {dirState{"/mnt/disk/data", "/mnt/disk", "ext4 1", true}, there},
		"the application has emptied it":   {dirState{"/mnt/disk/data", "/mnt/disk", "ext4 1", false}, there},
		"the disk is not mounted":          {dirState{"/mnt/disk/data", "/", "ext4 0", false}, missing},
		"a pod wrote to its mount point":   {dirState{"/mnt/disk/data", "/", "ext4 0", true}, missing},
		"the link to it dangles":           {dirState{"/srv/data", "/", "ext4 0", false}, missing},
		"a blank disk has its place":       {dirState{"/mnt/disk/data", "/mnt/disk", "xfs 2", false}, replaced},
		"the data was copied to that disk": {dirState{"/mnt/disk/data", "/mnt/disk", "xfs 2", true}, there},
		"the link leads to another disk":   {dirState{"/mnt/big/data", "/mnt/big", "xfs 2", true}, there},
		"it has a disk to itself now":      {dirState{"/mnt/disk/data", "/mnt/disk/data", "xfs 2", true}, there},
		"a blank disk is mounted over it":  {dirState{"/mnt/disk/data", "/mnt/disk/data", "xfs 2", false}, hidden},
	} {
		got := missing
		switch err := recorded.check(test.now); {
		case err == nil:
			got = there
		case err.Replaced:
			got = replaced
		case err.HiddenBy != "":
			got = hidden
		}
		if got != test.want {
			t.Errorf("%s: the data is %s, want %s", name, got, test.want)
		}
	}
}

func isMissingDisk(err error) bool {
	_, ok := errors.AsType[*MissingDiskError](err)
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
			testkit.Must(t, gate.CheckHostData(dir))
			if volume, _ := gate.UnmountedDisk(dir); volume != "" {
				t.Errorf("the disk of %s counts as unmounted", volume)
			}
			disktest.Unmount(t, n.path("disk"))
			if volume, point := gate.UnmountedDisk(dir + "/2026"); volume != dir || point != n.path("disk") {
				t.Errorf("unmounted: got the volume %q at %q", volume, point)
			}

			if err := gate.CheckHostData(dir); isMissingDisk(err) != waits {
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
			testkit.Must(t, gate.CheckHostData(dir))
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
	testkit.Must(t, gate.CheckHostData(dir))
	startContainer(t, dir, "ro")
	disktest.Tmpfs(t, n.path("disk"))

	if got := gate.OutdatedMounts(PodMounts{dir: {{ContainerID: "abc", Point: "/data"}}}); len(got) > 0 {
		t.Errorf("got the problems %v", got)
	}
}

func TestRestoredNodeWaitsForDisk(t *testing.T) {
	n, v := unmountedVolume(t)
	records, err := New(n.cfg).Mounts()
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
	testkit.Must(t, gate.CheckDestination(dir))
	disktest.Unmount(t, n.path("usb"))
	if err := gate.CheckDestination(dir); !isMissingDisk(err) {
		t.Errorf("got %v", err)
	}
	testkit.Must(t, gate.Takeover(dir))
	testkit.Must(t, gate.CheckDestination(dir))
}
