package diskprobe

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func compared(t *testing.T, host, container string) (Backing, Container) {
	t.Helper()
	own, err := parseMounts("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n" + host)
	if err != nil {
		t.Fatal(err)
	}
	mounts, err := parseMounts("10 0 0:50 / / rw - overlay overlay rw\n" + container)
	if err != nil {
		t.Fatal(err)
	}
	return own.backingOf("/srv/db"), Container{mounts: mounts}
}

func TestCompareWithContainer(t *testing.T) {
	const (
		oldDisk   = "2 1 8:17 / /srv rw - ext4 /dev/sdb1 rw\n"
		newDisk   = "3 1 8:33 / /srv rw - ext4 /dev/sdc1 rw\n"
		automount = "4 1 0:40 / /srv rw - autofs systemd-1 rw\n"
		sshfs     = "2 1 0:61 / /srv rw - fuse.sshfs nas:/srv rw\n"
		onOld     = "11 10 8:17 /db /data rw - ext4 /dev/sdb1 rw\n"
		onNFS     = "11 10 0:60 / /data rw - nfs4 nas:/srv/db rw\n"
	)
	for name, test := range map[string]struct {
		host, container, subPath string
		want                     Access
	}{
		"the same disk":                {oldDisk, onOld, "", UsesSame},
		"another disk":                 {newDisk, onOld, "", WritesOther},
		"a reader of another disk":     {newDisk, "11 10 8:17 /db /data ro - ext4 /dev/sdb1 rw\n", "", ReadsOther},
		"a renamed directory":          {oldDisk, "11 10 8:17 /db.old /data rw - ext4 /dev/sdb1 rw\n", "", WritesOther},
		"a reader of that":             {oldDisk, "11 10 8:17 /db.old /data ro - ext4 /dev/sdb1 rw\n", "", UsesSame},
		"moved into its successor":     {oldDisk, "11 10 8:17 /db/old /data rw - ext4 /dev/sdb1 rw\n", "", WritesOther},
		"a deleted directory":          {oldDisk, "11 10 8:17 /db//deleted /data rw - ext4 /dev/sdb1 rw\n", "", WritesOther},
		"a disk hides the directory":   {oldDisk, "11 10 8:1 /srv/db /data rw - ext4 /dev/sda1 rw\n", "", WritesOther},
		"a disk hides its disk":        {"5 1 8:17 /db /srv/db rw - ext4 /dev/sdb1 rw\n" + newDisk, onOld, "", WritesOther},
		"bound onto itself":            {"2 1 8:1 /srv /srv rw - ext4 /dev/sda1 rw\n", "11 10 8:1 /srv/db /data rw - ext4 /dev/sda1 rw\n", "", UsesSame},
		"the old one is elsewhere":     {newDisk + "5 1 8:17 / /old rw - ext4 /dev/sdb1 rw\n", onOld, "", WritesOther},
		"another mount point":          {newDisk, "11 10 8:17 /db /other rw - ext4 /dev/sdb1 rw\n", "", UsesSame},
		"the disk has propagated":      {newDisk, onOld + "12 11 8:33 /db /data rw - ext4 /dev/sdc1 rw\n", "", UsesSame},
		"a bind mount":                 {"2 1 8:17 /a /srv rw - ext4 /dev/sdb1 rw\n", "11 10 8:17 /a/db /data rw - ext4 /dev/sdb1 rw\n", "", UsesSame},
		"another spelling":             {"2 1 8:17 / /srv rw - exfat /dev/sdb1 rw\n", "11 10 8:17 /DB /data rw - exfat /dev/sdb1 rw\n", "", UsesSame},
		"a subvolume":                  {"2 1 0:33 /@ /srv rw - btrfs /dev/sdb1 rw\n", "11 10 0:33 /@/db /data rw - btrfs /dev/sdb1 rw\n", "", UsesSame},
		"another btrfs":                {"2 1 0:34 /@ /srv rw - btrfs /dev/sdc1 rw\n", "11 10 0:33 /@/db /data rw - btrfs /dev/sdb1 rw\n", "", WritesOther},
		"an expired automount":         {automount, onOld, "", UsesSame},
		"an automount of another":      {automount + "3 4 8:33 / /srv rw - ext4 /dev/sdc1 rw\n", onOld, "", WritesOther},
		"a subPath":                    {oldDisk, "11 10 8:17 /db/a /data rw - ext4 /dev/sdb1 rw\n", "a", UsesSame},
		"a subPath of the old one":     {oldDisk, "11 10 8:17 /db.old/a /data rw - ext4 /dev/sdb1 rw\n", "a", WritesOther},
		"a subPath on a nested disk":   {newDisk + "5 3 8:17 / /srv/db/wal rw - ext4 /dev/sdb1 rw\n", onOld, "wal/db", UsesSame},
		"a disk hides the subPath":     {oldDisk + "5 2 8:33 / /srv/db/a rw - ext4 /dev/sdc1 rw\n", "11 10 8:17 /db/a /data rw - ext4 /dev/sdb1 rw\n", "a", WritesOther},
		"an editor has saved the file": {oldDisk, "11 10 8:17 /db/a~//deleted /data rw - ext4 /dev/sdb1 rw\n", "a", UsesSame},
		"NFS":                          {"2 1 0:60 / /srv rw - nfs4 nas:/srv rw\n", onNFS, "", UsesSame},
		"NFS, mounted again":           {"2 1 0:61 / /srv rw - nfs4 nas:/srv rw\n", onNFS, "", UsesSame},
		"renamed on NFS":               {"2 1 0:60 / /srv rw - nfs4 nas:/srv rw\n", "11 10 0:60 / /data rw - nfs4 nas:/srv/db.old rw\n", "", WritesOther},
		"another server":               {"2 1 0:61 / /srv rw - nfs4 new:/srv rw\n", onNFS, "", WritesOther},
		"FUSE, mounted again":          {sshfs, "11 10 0:60 /db /data rw - fuse.sshfs nas:/srv rw\n", "", UsesSame},
		"FUSE with new inode numbers":  {sshfs, "11 10 0:61 /db//deleted /data rw - fuse.sshfs nas:/srv rw\n", "", UsesSame},
	} {
		backing, c := compared(t, test.host, test.container)
		if got := backing.Compare(c, VolumeMount{Point: "/data", SubPath: test.subPath}); got != test.want {
			t.Errorf("%s: got %d, want %d", name, got, test.want)
		}
	}
}

// A server deletes its socket when it stops, and the container keeps the deleted one. This process stands for the container.
func TestDeletedSocketIsNoReplacedDirectory(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	socket := filepath.Join(dir, "socket")
	if err := unix.Mknod(socket, unix.S_IFSOCK|0o600, 0); err != nil {
		t.Fatal(err)
	}

	for point, want := range map[string]Access{socket: UsesSame, dir: WritesOther} {
		backing, c := compared(t, "2 1 8:17 / /srv rw - ext4 /dev/sdb1 rw\n", "11 10 8:17 /db//deleted "+point+" rw - ext4 /dev/sdb1 rw\n")
		c.PID = "self"
		if got := backing.Compare(c, VolumeMount{Point: point}); got != want {
			t.Errorf("%s: got %d, want %d", point, got, want)
		}
	}
}

// The file "former" is what a container has mounted as the subPath "state", which the host has replaced since.
func TestReplacedFileCountsOnceItIsWritten(t *testing.T) {
	dir, err := filepath.EvalSymlinks(t.TempDir())
	testkit.Must(t, err)
	former := filepath.Join(dir, "former")
	testkit.Must(t, os.WriteFile(former, nil, 0o600))
	testkit.Must(t, os.WriteFile(filepath.Join(dir, "state"), nil, 0o600))
	testkit.Must(t, os.Chtimes(former, time.Time{}, time.Now().Add(-time.Hour)))

	host, err := parseMounts("1 0 8:1 / / rw - ext4 /dev/sda1 rw\n")
	testkit.Must(t, err)
	expect := func(root string, want Access) {
		t.Helper()
		mounts, err := parseMounts("11 10 8:1 " + dir + root + " " + former + " rw - ext4 /dev/sda1 rw\n")
		testkit.Must(t, err)
		if got := host.backingOf(dir).Compare(Container{PID: "self", mounts: mounts}, VolumeMount{Point: former, SubPath: "state"}); got != want {
			t.Errorf("%s: got %d, want %d", root, got, want)
		}
	}

	expect("/state//deleted", UsesSame)
	expect("/state.old", UsesSame)
	testkit.Must(t, os.WriteFile(former, []byte("new"), 0o600))
	expect("/state", UsesSame)
	expect("/state//deleted", WritesOther)
	expect("/state.old", WritesOther)

	t.Log("the write is not the file's last change")
	testkit.Must(t, os.Chtimes(former, time.Time{}, time.Now().Add(time.Second)))
	testkit.Must(t, os.Chmod(former, 0o644))
	expect("/state//deleted", WritesOther)
}

// The container has /srv at /data. Its local directories count as empty, because it has no process.
func TestCompareInsideAMount(t *testing.T) {
	const (
		host  = "2 1 0:61 / /srv/db rw - nfs4 nas:/db rw\n"
		outer = "11 10 8:1 /srv /data rw - ext4 /dev/sda1 rw\n"
		other = "12 11 0:60 / /data/db rw - nfs4 old:/db rw\n"
	)
	for name, test := range map[string]struct {
		container string
		nested    []string
		want      Access
	}{
		"the same share":       {outer + "12 11 0:61 / /data/db rw - nfs4 nas:/db rw\n", nil, UsesSame},
		"another share":        {outer + other, nil, WritesOther},
		"another volume":       {outer + other, []string{"/data/db"}, UsesSame},
		"the bare mount point": {outer, nil, UsesSame},
		"a reader":             {"11 10 8:1 /srv /data ro - ext4 /dev/sda1 rw\n" + other, nil, UsesSame},
	} {
		backing, c := compared(t, host, test.container)
		if got := backing.CompareInside(c, VolumeMount{Point: "/data", Nested: test.nested}, "db"); got != test.want {
			t.Errorf("%s: got %d, want %d", name, got, test.want)
		}
	}
}

func TestContainerHasID(t *testing.T) {
	for cgroups, want := range map[string]bool{
		"0::/kubepods/pod1/abc\n":                       true,
		"0::/kubepods.slice/cri-containerd-abc.scope\n": true,
		"0::/kubepods/pod1/def\n":                       false,
		"0::/kubepods/pod1/abc/docker/def\n":            false,
	} {
		if got := (Container{cgroups: cgroups}).HasID("abc"); got != want {
			t.Errorf("%q: got %t, want %t", cgroups, got, want)
		}
	}
}
