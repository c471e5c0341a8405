package diskprobe

import (
	"bufio"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func configured(cfg Config) *Inventory {
	inv := NewWithConfig(cfg)
	inv.timeout = time.Minute
	return inv
}

func TestPodsDirectory(t *testing.T) {
	pods, d := t.TempDir(), disktest.Loop(t, 4*mib)
	inv, whole, partition := configured(Config{PodsDir: pods}), usable(t, d.Path), usable(t, d.Partition(1, mib, mib))
	testkit.Must(t, os.WriteFile(pods+"/stray", nil, 0o600))
	stop := disktest.PodWithDevice(t, pods, "uid", "pv", d.Path)
	for _, e := range []Entry{whole, partition} {
		usage, err := inv.Usage(t.Context(), e, "pv")
		if err != nil || len(usage.Hazards) != 1 || !usage.Hazards[0].Pod || usage.Pod != "uid" || !usage.PodsVisible {
			t.Errorf("%s: got %+v, %v", e.Path, usage, err)
		}
		if _, err := inv.Acquire(t.Context(), e.Path, e.Identity, nil); !errors.Is(err, ErrUnsafe) {
			t.Errorf("acquire %s: got %v, want %v", e.Path, err, ErrUnsafe)
		}
	}

	// A probe that shares an older scan does not report a pod that has left.
	inv.Inspect(t.Context(), d.Path)
	_, err := inv.ScannedUsage(t.Context(), whole, "")
	testkit.Must(t, err)
	stop()
	if found, err := inv.Probe(t.Context(), whole); err != nil || len(found.Hazards) > 0 {
		t.Errorf("after the pod: got %+v, %v", found.Hazards, err)
	}

	disktest.Bind(t, pods+"/created", pods+"/wrong")
	for _, dir := range []string{"/missing", "/wrong"} {
		blind := configured(Config{PodsDir: pods + dir})
		if usage, err := blind.Usage(t.Context(), whole, "pv"); err != nil || usage.PodsVisible || blind.CheckPodsDir() == nil {
			t.Errorf("%s: got %+v, %v", dir, usage, err)
		}
	}
}

func TestMountInAnotherNamespace(t *testing.T) {
	testenv.Need(t, "root", "unshare")
	for script, want := range map[string]error{"true": nil, `mount --bind "$0/volume" "$0/data"`: ErrUnsafe} {
		dir := t.TempDir()
		disktest.Tmpfs(t, dir+"/volume")
		testkit.Must(t, os.Mkdir(dir+"/data", 0o755))
		container := exec.Command("unshare", "--mount", "sh", "-ec", script+"; echo ready; read -r _", dir)
		stdin, err := container.StdinPipe()
		testkit.Must(t, err)
		stdout, err := container.StdoutPipe()
		testkit.Must(t, err)
		testkit.Must(t, container.Start())
		_, err = bufio.NewReader(stdout).ReadString('\n')
		testkit.Must(t, err)

		volume, err := slowHostInventory().Acquire(t.Context(), dir+"/volume", usable(t, dir+"/volume").Identity, nil)
		if err == nil {
			volume.Release()
		}
		if !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", script, err, want)
		}
		_ = stdin.Close()
		_ = container.Wait() // read fails at EOF
	}
}

func TestIdleDisksAreNotRead(t *testing.T) {
	dir, inv := t.TempDir(), configured(Config{HealthInterval: time.Hour})
	raw, mounted := disktest.Loop(t, 8*mib), mountedLoop(t, "xfs", dir+"/mount")
	disktest.Link(t, raw.Path, dir+"/raw")
	reads := func() (counts [2]uint64) {
		for i, d := range []*disktest.Device{raw, mounted} {
			var stat unix.Stat_t
			testkit.Must(t, unix.Stat(d.Path, &stat))
			counts[i], _ = ioStat(stat.Rdev, 0)
		}
		return counts
	}
	scan := func() (Entry, Findings) {
		entries, err := inv.Scan(t.Context(), dir, nil)
		testkit.Must(t, err)
		testkit.Must(t, entries[0].Err)
		found, err := inv.Recheck(t.Context(), entries[1])
		testkit.Must(t, err)
		return entries[1], found
	}
	idle, blank := scan()
	// Other processes, such as udev and tests that list all disks, read devices too.
	testkit.Until(t, "scans read nothing", func() bool {
		before := reads()
		for range 3 {
			disktest.Tmpfs(t, t.TempDir())
			scan()
		}
		return reads() == before
	})

	testkit.Must(t, os.WriteFile(raw.Path, append(make([]byte, 4*mib), 1), 0))
	if e, found := scan(); e.Activity == idle.Activity || found.Writes == blank.Writes || found.Writes.Epoch != blank.Writes.Epoch {
		t.Errorf("a write to the middle went unnoticed: %+v, %+v", e.Activity, found)
	}
	disktest.Mkfs(t, "ext4", raw.Path)
	if e, found := scan(); e.Identity.FilesystemUUID == "" || found.Filesystem != "ext4" || found.Digest == blank.Digest {
		t.Errorf("mkfs went unnoticed: %v, %+v", e.Identity, found)
	}
	raw.Break()
	inv.media.maxAge = 0
	if err := inv.Inspect(t.Context(), dir+"/raw").Err; !errors.Is(err, unix.EIO) {
		t.Errorf("after the health interval: got %v, want EIO", err)
	}
}

func TestLocate(t *testing.T) {
	dir, d := t.TempDir(), disktest.Loop(t, 8*mib)
	disktest.Tmpfs(t, dir+"/fs")
	disktest.Bind(t, dir+"/fs/a b", dir+"/share")
	disktest.Bind(t, dir+"/fs", dir+"/again")
	testkit.Must(t, os.Mkdir(dir+"/fs/a b/sub", 0o755))
	testkit.Must(t, os.Mkdir(dir+"/fs/a", 0o755))
	testkit.Must(t, os.Symlink("fs/a b/sub", dir+"/link"))
	testkit.Must(t, os.Symlink(d.Path, dir+"/by-id"))
	stacked := disktest.Run(t, "losetup", "--find", "--show", d.Path)
	t.Cleanup(func() { disktest.Run(t, "losetup", "--detach", stacked) })
	share, device := usable(t, dir+"/share"), usable(t, d.Path)
	for _, tc := range []struct {
		entry Entry
		path  string
		want  bool
	}{
		{share, dir + "/share/sub", true},
		{share, dir + "/link", true},
		{share, dir + "/again/a b", true},
		{share, dir + "/fs", true},
		{share, dir + "/link/not/created", true},
		{share, dir + "/fs/a", false},
		{share, dir + "/fs/missing", false},
		{share, dir, false},
		{device, dir + "/by-id", true},
		{device, d.Partition(1, mib, mib), true},
		{device, stacked, true},
		{device, disktest.Loop(t, mib).Path, false},
	} {
		if got := slowHostInventory().Locate(t.Context(), tc.path, true); got.Err != nil || got.Overlaps(tc.entry) != tc.want || tc.entry.Overlaps(got) != tc.want {
			t.Errorf("%s and %s: got %+v, want overlap %v", filepath.Base(tc.entry.Path), tc.path, got, tc.want)
		}
	}
}

func TestSerialNumbers(t *testing.T) {
	first := Entry{Kind: Block, Size: 8, Identity: Identity{Kind: Block, Device: 1}}
	for name, tc := range map[string]struct {
		a, b                Hardware
		size                int64
		overlaps, ambiguous bool
	}{
		"multipath":            {Hardware{WWID: "w", SerialNumber: "s"}, Hardware{WWID: "w", SerialNumber: "s"}, 8, true, false},
		"equal serial numbers": {Hardware{SerialNumber: "s"}, Hardware{SerialNumber: "s"}, 8, true, false},
		"NVMe namespaces":      {Hardware{WWID: "w1", SerialNumber: "s"}, Hardware{WWID: "w2", SerialNumber: "s"}, 8, false, false},
		"one WWID is missing":  {Hardware{WWID: "w", SerialNumber: "s"}, Hardware{SerialNumber: "s"}, 8, true, true},
		"sizes differ":         {Hardware{SerialNumber: "s"}, Hardware{SerialNumber: "s"}, 9, true, true},
		"no serial numbers":    {Hardware{}, Hardware{}, 8, false, false},
		"two logical volumes":  {Hardware{Lower: []uint64{7}}, Hardware{Lower: []uint64{7}}, 8, false, false},
		"a map and its path":   {Hardware{}, Hardware{Lower: []uint64{1}}, 8, true, false},
	} {
		a, b := first, first
		a.Hardware, b.Hardware, b.Size, b.Identity.Device = tc.a, tc.b, tc.size, 2
		for range 2 {
			if a.Overlaps(b) != tc.overlaps || a.Ambiguous(b) != tc.ambiguous {
				t.Errorf("%s: overlaps %v, ambiguous %v", name, a.Overlaps(b), a.Ambiguous(b))
			}
			a, b = b, a
		}
	}
}

func TestFilesystemsOnDisksWithOneSerialNumber(t *testing.T) {
	mounted := func(device uint64, uuid string) Entry {
		id := Identity{Kind: Filesystem, Device: device, Superblock: device, Root: "/", FilesystemUUID: uuid}
		return Entry{Kind: Filesystem, Identity: id, Hardware: Hardware{SerialNumber: "s"}}
	}
	if a := mounted(1, "a"); a.Overlaps(mounted(2, "b")) || !a.Overlaps(mounted(2, "a")) {
		t.Error("want an overlap exactly if the filesystem UUIDs are equal")
	}
}

func TestVeryLongMountRoot(t *testing.T) {
	deep := strings.Repeat(`/a\040b`, 20000)
	table, err := parseMounts(hostTable + "6 1 8:16 " + deep + " /k/pods/p/volume-subpaths/v/c/0 rw - xfs /dev/sdb rw\n")
	testkit.Must(t, err)
	if found := mountHazards(table.byID[3], []*mountTable{table}); len(found) != 1 || !found[0].Pod {
		t.Errorf("got %v, want the pod", found)
	}
}
