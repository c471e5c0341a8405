package diskprobe

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/faults/hangingfs"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

const mib = 1 << 20

func TestMain(m *testing.M) {
	disktest.Isolate()
	goleak.VerifyTestMain(m)
}

func kindsOf(found []Hazard) []HazardKind {
	var kinds []HazardKind
	for _, h := range found {
		kinds = append(kinds, h.Kind)
	}
	slices.Sort(kinds)
	return slices.Compact(kinds)
}

// slowHostInventory returns an Inventory that does not time out on a loaded host.
func slowHostInventory() *Inventory {
	inv := New()
	inv.timeout = time.Minute
	return inv
}

func usable(t *testing.T, path string) Entry {
	t.Helper()
	e := slowHostInventory().Inspect(t.Context(), path)
	testkit.Must(t, e.Err)
	return e
}

func mountedLoop(t *testing.T, fsType, dir string) *disktest.Device {
	t.Helper()
	d := disktest.Loop(t, 320*mib)
	disktest.Mkfs(t, fsType, d.Path)
	disktest.Mount(t, d.Path, dir, fsType)
	return d
}

func TestDiscoveryDirectoryIsTheDisk(t *testing.T) {
	dir := t.TempDir()
	for name, want := range map[string]string{"lost+found": "mount it on a subdirectory", "disk1": "mount a filesystem on it"} {
		path := filepath.Join(dir, name)
		testkit.Must(t, os.Mkdir(path, 0o700))
		if err := slowHostInventory().Inspect(t.Context(), path).Err; !errors.Is(err, ErrNotMountPoint) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want the remedy %q", name, err, want)
		}
	}
}

func TestScan(t *testing.T) {
	testenv.Need(t, "root", "loop")
	dir := t.TempDir()
	want := map[string]error{}
	entry := func(name string, err error) string {
		want[name] = err
		return filepath.Join(dir, name)
	}
	for _, name := range []string{"plain", ".hidden", "a,b", "a - b", "new\nline", "tab\t\r\v", `back\040slash`, "日本\u00a0語", strings.Repeat("x", 255)} {
		disktest.Tmpfs(t, entry(name, nil))
	}
	disktest.Tmpfs(t, entry("\xff", ErrBadName))
	disktest.Tmpfs(t, entry("parent", ErrNotMountPoint)+"/nested")
	disktest.Tmpfs(t, entry("read-only", nil))
	testkit.Must(t, unix.Mount("", dir+"/read-only", "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	disktest.Bind(t, dir+"/plain/\xfe", entry("bind", nil))
	disktest.Mount(t, "none", entry("ramfs", ErrNoCapacity), "ramfs")
	disktest.Mount(t, "none", entry("proc", ErrUnsupported), "proc")
	testkit.Must(t, unix.Mkfifo(entry("fifo", ErrUnsupported), 0o600))
	testkit.Must(t, os.WriteFile(entry("file", ErrUnsupported), nil, 0o600))
	testkit.Must(t, os.WriteFile(dir+"/unmatched", nil, 0o600))
	testkit.Must(t, os.Symlink("plain", entry("link to a mount", ErrUnsupported)))
	testkit.Must(t, os.Symlink("/dev/null", entry("character device", ErrUnsupported)))
	testkit.Must(t, os.Symlink("nowhere", entry("dangling", fs.ErrNotExist)))
	testkit.Must(t, os.Symlink("circle", entry("circle", unix.ELOOP)))
	testkit.Must(t, os.Symlink(disktest.Loop(t, 64*mib).Path, entry("loop", nil)))
	testkit.Must(t, os.Symlink(disktest.Loop(t, 0).Path, entry("no medium", ErrNoCapacity)))
	testkit.Must(t, os.Symlink(disktest.Zram(t, 64*mib), entry("zram", nil)))
	dead := disktest.Loop(t, mib)
	dead.Break()
	testkit.Must(t, os.Symlink(dead.Path, entry("dead", unix.EIO)))
	mountedLoop(t, "ext4", entry("dead mount", unix.EIO)).Break()

	entries, err := slowHostInventory().Scan(t.Context(), dir+"/", func(name string) bool { return name != "unmatched" })
	testkit.Must(t, err)
	if len(entries) != len(want) {
		t.Errorf("got %d entries, want %d", len(entries), len(want))
	}
	for _, e := range entries {
		if !errors.Is(e.Err, want[e.Name]) {
			t.Errorf("%q: got %v, want %v", e.Name, e.Err, want[e.Name])
		}
		if e.Err != nil {
			continue
		}
		if block := e.Name == "loop" || e.Name == "zram"; e.Size != 64*mib || (e.Kind == Block) != block || e.Identity.Volatile == (e.Name == "loop") {
			t.Errorf("%q: got %v", e.Name, e.Identity)
		}
		if want := e.Name == "read-only"; e.ReadOnly != want {
			t.Errorf("%q: got read-only %t, want %t", e.Name, e.ReadOnly, want)
		}
		if e.ReadOnly {
			if _, err := slowHostInventory().Acquire(t.Context(), e.Path, e.Identity, nil); !errors.Is(err, ErrReadOnly) {
				t.Errorf("%q: Acquire: got %v, want %v", e.Name, err, ErrReadOnly)
			}
		}
		if parsed, err := ParseIdentity(e.Identity.String()); parsed != e.Identity {
			t.Errorf("%q: its identity comes back as %v, %v", e.Name, parsed, err)
		}
	}
	for name, want := range map[string]error{"missing": fs.ErrNotExist, "fifo": unix.ENOTDIR} {
		if _, err := slowHostInventory().Scan(t.Context(), filepath.Join(dir, name), nil); !errors.Is(err, want) {
			t.Errorf("scan of %s: got %v, want %v", name, err, want)
		}
	}
}

func TestRescanSeesEveryChange(t *testing.T) {
	dir, home, inv := t.TempDir(), t.TempDir(), slowHostInventory()
	path := dir + "/volume"
	remount := func(flags uintptr, options string) {
		testkit.Must(t, unix.Mount("", path, "", unix.MS_REMOUNT|flags, options))
	}
	d := mountedLoop(t, "ext4", home)
	for i, change := range []func(){
		func() { disktest.Tmpfs(t, path) },
		func() {},
		func() { remount(0, "size=1m") },
		func() { disktest.Unmount(t, path); disktest.Tmpfs(t, path); remount(0, "size=1m") },
		func() { remount(unix.MS_RDONLY, "") },
		func() { remount(0, "") },
		func() { disktest.Unmount(t, path) },
		func() { disktest.Bind(t, home+"/a", path) },
		func() { disktest.Unmount(t, path); disktest.Bind(t, home+"/b", path) },
		func() { testkit.Must(t, os.Rename(home+"/b", home+"/c")); inv.mounts.readAt = time.Time{} },
		d.Break,
	} {
		change()
		got, err := inv.Scan(t.Context(), dir, nil)
		testkit.Must(t, err)
		if want := slowHostInventory().Inspect(t.Context(), path); got[0].Identity != want.Identity {
			t.Errorf("after change %d: got %v, want %v", i, got[0], want)
		}
	}
}

func TestHangingMountDoesNotHoldUpTheOthers(t *testing.T) {
	testenv.Need(t, "root")
	dir := t.TempDir()
	testkit.Must(t, os.Mkdir(dir+"/a", 0o755))
	hanging := hangingfs.Mount(t, dir+"/a")
	disktest.Tmpfs(t, dir+"/b")
	inv := New()
	inv.timeout = 200 * time.Millisecond
	await := func(want error) {
		t.Helper()
		testkit.Eventually(t, fmt.Sprint("only the first entry has the error ", want), func() error {
			entries, err := inv.Scan(t.Context(), dir, nil)
			if err == nil && errors.Is(entries[0].Err, want) && entries[1].Err == nil {
				return nil
			}
			return errors.Join(err, fmt.Errorf("got %v", entries))
		})
	}
	hanging.Hang()
	await(ErrTimeout)
	hanging.Answer()
	await(nil)
}

// wantMatch compares the volume at path with what was recorded, in this boot and in an earlier one.
func wantMatch(t *testing.T, recorded Identity, path string, want Match) {
	t.Helper()
	now := usable(t, path).Identity
	for _, recorded.Boot = range []string{recorded.Boot, "earlier"} {
		if got := recorded.Compare(now); got != want {
			t.Errorf("got %v, want %v:\n%v\n%v", got, want, recorded, now)
		}
	}
}

func TestIdentityOfRealVolumes(t *testing.T) {
	t.Run("device", func(t *testing.T) {
		d := disktest.Loop(t, 8*mib)
		recorded := usable(t, d.Path).Identity
		disktest.Mkfs(t, "ext4", d.Path)
		d.Grow(16 * mib)
		d.Reattach()
		wantMatch(t, recorded, d.Path, Same)
		d.Detach()
		testkit.Must(t, os.Remove(d.Backing))
		testkit.Must(t, os.WriteFile(d.Backing, make([]byte, 8*mib), 0o600))
		d.Reattach()
		wantMatch(t, recorded, d.Path, Different)
	})
	for _, fsType := range []string{"ext4", "xfs", "btrfs"} {
		t.Run(fsType, func(t *testing.T) {
			dir := t.TempDir()
			d := mountedLoop(t, fsType, dir)
			mount, device := usable(t, dir), usable(t, d.Path)
			uuid := disktest.Run(t, "blkid", "-p", "-s", "UUID", "-o", "value", d.Path)
			if device.Identity.FilesystemUUID != uuid || conflict(mount.Identity.FilesystemUUID, uuid) || !mount.Overlaps(device) {
				t.Errorf("got %v and %v, want UUID %s and an overlap", mount.Identity, device.Identity, uuid)
			}
			disktest.Unmount(t, dir)
			d.Reattach()
			disktest.Mount(t, d.Path, dir, fsType)
			wantMatch(t, mount.Identity, dir, Same)
			disktest.Unmount(t, dir)
			disktest.Mkfs(t, fsType, d.Path)
			disktest.Mount(t, d.Path, dir, fsType)
			wantMatch(t, mount.Identity, dir, Different)
		})
	}
	t.Run("tmpfs", func(t *testing.T) {
		dir := t.TempDir()
		disktest.Tmpfs(t, dir)
		recorded := usable(t, dir).Identity
		disktest.Unmount(t, dir)
		disktest.Tmpfs(t, dir)
		wantMatch(t, recorded, dir, Different)
	})
	t.Run("partition", func(t *testing.T) {
		d := disktest.Loop(t, 8*mib)
		mbr := make([]byte, 512)
		copy(mbr[440:], "\x78\x56\x34\x12")
		copy(mbr[510:], "\x55\xaa")
		testkit.Must(t, os.WriteFile(d.Path, mbr, 0))
		second := usable(t, d.Partition(2, 2*mib, mib)).Identity
		if got, want := second.PartitionUUID, "12345678-02"; got != want {
			t.Errorf("partition UUID: got %q, want %q", got, want)
		}
		wantMatch(t, second, d.Partition(1, mib, mib), Different)
		wantMatch(t, second, d.Path, Different)
	})
}

func TestOverlaps(t *testing.T) {
	dir := t.TempDir()
	d := disktest.Loop(t, 8*mib)
	first, second := d.Partition(1, mib, mib), d.Partition(2, 2*mib, mib)
	disktest.Tmpfs(t, dir+"/fs")
	disktest.Tmpfs(t, dir+"/other")
	testkit.Must(t, unix.Mknod(dir+"/other/node", unix.S_IFBLK|0o600, int(usable(t, d.Path).Identity.Device)))
	disktest.Bind(t, dir+"/fs/a", dir+"/a")
	disktest.Bind(t, dir+"/fs/ab", dir+"/ab")
	for pair, want := range map[[2]string]bool{
		{d.Path, dir + "/other/node"}:          true,
		{d.Path, first}:                        true,
		{first, second}:                        false,
		{d.Path, disktest.Loop(t, 8*mib).Path}: false,
		{dir + "/fs", dir + "/a"}:              true,
		{dir + "/a", dir + "/ab"}:              false,
		{dir + "/fs", dir + "/other"}:          false,
		{dir + "/fs", d.Path}:                  false,
	} {
		if a, b := usable(t, pair[0]), usable(t, pair[1]); a.Overlaps(b) != want || b.Overlaps(a) != want {
			t.Errorf("%v: want %v", pair, want)
		}
	}
}

func TestHazards(t *testing.T) {
	testenv.Need(t, "root", "loop")
	bound := func(source, target, entry string) func(*testing.T, string) string {
		return func(t *testing.T, dir string) string {
			disktest.Tmpfs(t, dir+"/v")
			disktest.Bind(t, dir+source, dir+target)
			return dir + entry
		}
	}
	for _, tc := range []struct {
		name  string
		want  HazardKind
		setUp func(t *testing.T, dir string) (path string)
	}{
		{"free device", "", func(t *testing.T, _ string) string { return disktest.Loop(t, mib).Path }},
		{"share of a filesystem", "", bound("/v/share", "/w", "/w")},
		{"mounted twice", MountedElsewhere, bound("/v", "/w", "/v")},
		{"part mounted elsewhere", MountedElsewhere, bound("/v/part", "/w", "/v")},
		{"nested mount", NestedMount, bound("/w", "/v/in/side", "/v")},
		{"mounted for a pod", InUse, bound("/v", "/pods/u/volumes/kubernetes.io~local-volume/pv", "/v")},
		{"mounted device", InUse, func(t *testing.T, dir string) string { return mountedLoop(t, "btrfs", dir).Path }},
		{"mounted partition", InUse, func(t *testing.T, dir string) string {
			d := disktest.Loop(t, 16*mib)
			partition := d.Partition(1, mib, 8*mib)
			disktest.Mkfs(t, "ext4", partition)
			disktest.Mount(t, partition, dir, "ext4")
			return d.Path
		}},
		{"raw device of a pod", InUse, func(t *testing.T, _ string) string {
			d := disktest.Loop(t, mib)
			pin := disktest.Run(t, "losetup", "--find", "--show", d.Path)
			t.Cleanup(func() { disktest.Run(t, "losetup", "--detach", pin) })
			return d.Path
		}},
		{"opened exclusively", InUse, func(t *testing.T, _ string) string {
			file, err := os.OpenFile(disktest.Loop(t, mib).Path, os.O_EXCL, 0)
			testkit.Must(t, err)
			t.Cleanup(func() { file.Close() })
			return file.Name()
		}},
		{"being cleaned", InUse, func(t *testing.T, dir string) string {
			disktest.Tmpfs(t, dir)
			volume, err := slowHostInventory().Acquire(t.Context(), dir, usable(t, dir).Identity, nil)
			testkit.Must(t, err)
			t.Cleanup(volume.Release)
			return dir
		}},
		// TestMain gave this process its own mounts, so a loop device can play the system's disk.
		{"partition of the system disk", SystemDisk, func(t *testing.T, _ string) string { return bootDisk(t).Partition(2, 10*mib, mib) }},
		{"directory of the system disk", SystemDisk, func(t *testing.T, dir string) string {
			bootDisk(t)
			disktest.Bind(t, "/boot/spare", dir)
			return dir
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inv := slowHostInventory()
			e := inv.Inspect(t.Context(), tc.setUp(t, t.TempDir()))
			found, err := inv.Probe(t.Context(), e)
			testkit.Must(t, err)
			if got := kindsOf(found.Hazards); len(got) > 1 || append(got, "")[0] != tc.want {
				t.Errorf("got %v, want %q", found.Hazards, tc.want)
			}
			if err := found.Check(nil); errors.Is(err, ErrUnsafe) != (tc.want != "") {
				t.Errorf("with nothing allowed: got %v", err)
			}
			var want error
			if tc.want == InUse || tc.want == NestedMount {
				want = ErrUnsafe
			}
			volume, err := inv.Acquire(t.Context(), e.Path, e.Identity, []HazardKind{tc.want})
			if err == nil {
				volume.Release()
			}
			if !errors.Is(err, want) {
				t.Errorf("with %q allowed: got %v, want %v", tc.want, err, want)
			}
		})
	}
}

// bootDisk returns a disk whose first partition is mounted on /boot.
func bootDisk(t *testing.T) *disktest.Device {
	t.Helper()
	d := disktest.Loop(t, 16*mib)
	partition := d.Partition(1, mib, 8*mib)
	disktest.Mkfs(t, "ext4", partition)
	disktest.Mount(t, partition, "/boot", "ext4")
	return d
}

func TestContent(t *testing.T) {
	dir := t.TempDir()
	check := func(path, want string) {
		t.Helper()
		found, err := slowHostInventory().Probe(t.Context(), usable(t, path))
		if err != nil || found.Content != want || found.Empty != (want == "nothing") {
			t.Errorf("got %+v, %v, want %s", found, err, want)
		}
	}
	check(mountedLoop(t, "ext4", dir).Path, "ext4")
	check(dir, "nothing")
	testkit.Must(t, os.WriteFile(dir+"/lost+found/#12", nil, 0o600))
	check(dir, "files")

	odd := disktest.Loop(t, 3*mib+512).Path
	check(odd, "nothing")
	testkit.Must(t, os.WriteFile(odd, []byte("rows"), 0))
	check(odd, "data of an unknown kind")
	testkit.Must(t, os.WriteFile(odd, []byte("LABELONE"), 0))
	check(odd, "LVM2_member")
}

func TestDisks(t *testing.T) {
	foreign, dead, boot := disktest.Loop(t, 8*mib), disktest.Loop(t, mib), bootDisk(t)
	disktest.Mkfs(t, "ext4", foreign.Path)
	dead.Break()
	want := map[string]DiskState{
		boot.Path: DiskSystem, boot.Path + "p1": DiskSystem, foreign.Path: DiskForeign, dead.Path: DiskFailed,
		mountedLoop(t, "ext4", t.TempDir()).Path: DiskInUse, disktest.Zram(t, mib): DiskFree,
	}
	disks, err := slowHostInventory().Disks(t.Context())
	testkit.Must(t, err)
	for _, d := range disks {
		if state, ours := want[d.Path]; ours && (d.State != state || d.Reason == "" || (d.Parent != "") != (d.Path == boot.Path+"p1")) {
			t.Errorf("got %+v, want %s", d, state)
		}
		delete(want, d.Path)
	}
	if len(want) > 0 {
		t.Errorf("not listed: %v", want)
	}
}

func BenchmarkScanOfAThousandMounts(b *testing.B) {
	dir := b.TempDir()
	disktest.Tmpfs(b, dir)
	for i := range 1000 {
		if err := disktest.MountTmpfs(filepath.Join(dir, strconv.Itoa(i))); err != nil {
			b.Fatal(err)
		}
	}
	inv := New()
	b.ReportAllocs()
	for b.Loop() {
		if entries, err := inv.Scan(b.Context(), dir, nil); err != nil || entries[999].Err != nil {
			b.Fatal(entries, err)
		}
	}
}
