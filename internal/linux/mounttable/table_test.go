package mounttable

import (
	"os"
	"testing"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestTableFindsMounts(t *testing.T) {
	table := NewTable([]*mountinfo.Info{
		{Mountpoint: "/", FSType: "ext4"},
		{Mountpoint: "/mnt/disk", FSType: "ext4"},
		{Mountpoint: "/mnt/disk", FSType: "xfs"},
		{Mountpoint: "/mnt/disk/nas", FSType: "fuse.sshfs"},
		{Mountpoint: "/mnt/usb", FSType: "autofs"},
	})
	type found struct{ fsType, point, remote string }
	for path, want := range map[string]found{
		"/":                {"ext4", "/", ""},
		"/mnt/diskette":    {"ext4", "/", ""},
		"/mnt/disk/":       {"xfs", "/mnt/disk", ""},
		"/mnt/disk/nas/tv": {"fuse.sshfs", "/mnt/disk/nas", "/mnt/disk/nas"},
		"/mnt/usb/photos":  {"autofs", "/", "/mnt/usb"},
	} {
		if got := (found{table.At(path).FSType, table.PointOf(path), table.RemotePointOf(path)}); got != want {
			t.Errorf("%s: got %q, want %q", path, got, want)
		}
	}
	if got := table.At("relative"); got != nil {
		t.Errorf("a relative path is on %v", got)
	}
}

func TestResolve(t *testing.T) {
	dir := fspath.Real(t.TempDir())
	testkit.Must(t, os.MkdirAll(dir+"/a/b", 0o755))
	for link, target := range map[string]string{"relative": "a/b", "absolute": dir + "/relative", "a/b/up": "../..", "loop": "loop"} {
		testkit.Must(t, os.Symlink(target, dir+"/"+link))
	}
	for _, path := range []string{"", "/a/b", "/relative/new/file", "/absolute/up/a", "/loop/x"} {
		if got, want := (Table{}).Resolve(dir+path), fspath.Real(dir+path); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
}

func TestPathsBelowAutomountPointAreNotTouched(t *testing.T) {
	dir := fspath.Real(t.TempDir())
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
		if got := NewTable(tc.mounts).Resolve(dir + "/link"); got != dir+tc.want {
			t.Errorf("%s: got %s, want %s", name, got, dir+tc.want)
		}
	}
}
