package cleaner

import (
	"errors"
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestRemoveAfterAHostileTenant(t *testing.T) {
	for fsType, size := range map[string]int64{"ext4": 32 * mib, "xfs": 300 * mib, "btrfs": 128 * mib, "tmpfs": 0} {
		t.Run(fsType, func(t *testing.T) {
			dir, outside := t.TempDir(), t.TempDir()
			if fsType == "tmpfs" {
				disktest.Tmpfs(t, dir)
			} else {
				d := inMemory(t, "tmpfs", size)
				disktest.Mkfs(t, fsType, d.Path)
				disktest.Mount(t, d.Path, dir, fsType)
			}
			soil(t, outside+"/file", 64)
			testkit.Must(t, os.Symlink(outside, dir+"/link"))
			testkit.Must(t, unix.Mkfifo(dir+"/fifo", 0))
			testkit.Must(t, unix.Setxattr(dir, "user.note", []byte(secret), 0))
			for i := range 600 {
				testkit.Must(t, os.WriteFile(fmt.Sprint(dir, "/\xff\n", i), nil, 0))
			}
			testkit.Must(t, os.Mkdir(dir+"/locked", 0))
			soil(t, dir+"/locked/file", 64)
			if fsType == "btrfs" {
				disktest.Run(t, "btrfs", "subvolume", "create", dir+"/subvolume")
				disktest.Run(t, "btrfs", "subvolume", "snapshot", "-r", dir, dir+"/snapshot")
			}
			burrow(t, dir, 1000)
			disktest.Fill(t, dir+"/filler")
			disktest.Run(t, "chattr", "+i", dir+"/locked/file", dir+"/locked")
			disktest.Run(t, "chattr", "+a", dir)

			var limit unix.Rlimit
			testkit.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
			testkit.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 128, Max: limit.Max}))
			defer func() { testkit.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit)) }()
			_, err := newCleaner().Clean(t.Context(), request(t, dir, Spec{}))
			testkit.Must(t, err)
			if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
				t.Errorf("left: %v, %v", left, err)
			}
			if _, err := unix.Getxattr(dir, "user.note", nil); !errors.Is(err, unix.ENODATA) {
				t.Errorf("extended attribute: got %v, want ENODATA", err)
			}
			if !holdsSecret(t, outside+"/file") {
				t.Error("a link was followed")
			}
		})
	}
}

func TestRemoveWithTooManyAttributesToList(t *testing.T) {
	d, dir := inMemory(t, "tmpfs", 300*mib), t.TempDir()
	disktest.Mkfs(t, "xfs", d.Path)
	disktest.Mount(t, d.Path, dir, "xfs")
	soil(t, dir+"/file", 64)
	for i := range 300 {
		testkit.Must(t, unix.Setxattr(dir, fmt.Sprintf("user.%0240d", i), []byte{1}, 0))
	}
	if _, err := unix.Listxattr(dir, make([]byte, mib)); !errors.Is(err, unix.E2BIG) {
		t.Fatalf("listing them: got %v, want E2BIG", err)
	}
	if report, err := newCleaner().Clean(t.Context(), request(t, dir, Spec{})); !errors.Is(err, ErrNotClean) || !errors.Is(err, diskprobe.ErrTooManyAttributes) {
		t.Errorf("got %+v, %v, want the volume to be held", report, err)
	}
	inv := diskprobe.New()
	if found, err := inv.Probe(t.Context(), inv.Inspect(t.Context(), dir)); err != nil || found.Empty {
		t.Errorf("probe: got %+v, %v, want it not to be empty", found, err)
	}
}

// burrow makes a chain of directories that is longer than a path may be.
func burrow(t *testing.T, dir string, depth int) {
	t.Helper()
	root, err := os.OpenRoot(dir)
	testkit.Must(t, err)
	for range depth {
		testkit.Must(t, root.Mkdir("deeper", 0o755))
		next, err := root.OpenRoot("deeper")
		testkit.Must(t, errors.Join(err, root.Close()))
		root = next
	}
	testkit.Must(t, root.Close())
}

// The mount comes after all checks, and has the volume's own device number.
func TestRemoveStopsAtALateBindMount(t *testing.T) {
	disk, volume := t.TempDir(), t.TempDir()
	disktest.Tmpfs(t, disk)
	disktest.Bind(t, disk+"/ours", volume)
	req := request(t, volume, Spec{})
	req.Progress = func(Progress) {
		disktest.Bind(t, disk+"/theirs", volume+"/a/b")
		soil(t, disk+"/theirs/file", 64)
	}
	if _, err := newCleaner().Clean(t.Context(), req); !errors.Is(err, diskprobe.ErrUnsafe) || !holdsSecret(t, disk+"/theirs/file") {
		t.Errorf("got %v, want %v and the other's file", err, diskprobe.ErrUnsafe)
	}
}
