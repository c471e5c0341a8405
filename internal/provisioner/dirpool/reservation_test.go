package dirpool

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/disktest"
	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// imagePoolOn returns a pool on a new filesystem, with a mounted image of 32 MiB.
func imagePoolOn(t *testing.T, fsType string, size int64) Pool {
	t.Helper()
	testenv.Need(t, "root", "loop", "mkfs."+fsType)
	device, dir := testenv.LoopDevice(t, size), t.TempDir()
	disktest.Mkfs(t, fsType, device)
	disktest.Mount(t, device, dir, fsType)
	p := Pool(dir)
	t.Cleanup(func() { testkit.Must(t, p.DetachAll()) })
	create(t, p, 32*mib, QuotaImage)
	testkit.Must(t, p.Attach(name))
	return p
}

func checkReservation(t *testing.T, p Pool, want Reservation) {
	t.Helper()
	if got := read(t, p).Volumes[name].Reservation; got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// trim does what fstrim does. It ignores a device that rejects discards.
func trim(t *testing.T, dir string) {
	t.Helper()
	f, err := os.Open(dir)
	testkit.Must(t, err)
	defer f.Close()
	const fitrim = 0xc0185879
	everything := struct{ start, length, minimum uint64 }{length: 1 << 62}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), fitrim, uintptr(unsafe.Pointer(&everything)))
	if errno != 0 && errno != unix.EOPNOTSUPP {
		t.Fatal(errno)
	}
}

func TestImageIsWritableOnAFullDisk(t *testing.T) {
	for fsType, size := range map[string]int64{"ext4": 64 * mib, "btrfs": 160 * mib} {
		t.Run(fsType, func(t *testing.T) {
			p := imagePoolOn(t, fsType, size)
			overwrite := func(value byte) {
				t.Helper()
				f, err := os.OpenFile(filepath.Join(p.Path(name), "table"), os.O_WRONLY|os.O_CREATE, 0o600)
				testkit.Must(t, err)
				defer f.Close()
				_, err = f.Write(bytes.Repeat([]byte{value}, 16*mib))
				testkit.Must(t, err)
				testkit.Must(t, f.Sync())
			}
			trim(t, p.Path(name))
			checkReservation(t, p, Reservation{})

			overwrite(1)
			disktest.Fill(t, filepath.Join(string(p), "neighbour"))
			overwrite(2)
			overwrite(3)
		})
	}
}

func TestHolesInAnImageAreReserved(t *testing.T) {
	p := imagePoolOn(t, "ext4", 64*mib)
	testkit.Must(t, p.DetachAll())
	disktest.Run(t, "fallocate", "--punch-hole", "--offset=24MiB", "--length=8MiB", image(p.volume(name)).file())
	if got := read(t, p).Volumes[name].Reservation; got.Unreserved != SparseFile || got.Holes < 7*mib {
		t.Errorf("got %+v, want holes of 8 MiB", got)
	}
	testkit.Must(t, p.Reserve(name))
	checkReservation(t, p, Reservation{})
}

func TestImageInASnapshot(t *testing.T) {
	p := imagePoolOn(t, "btrfs", 160*mib)
	disktest.Run(t, "btrfs", "subvolume", "snapshot", string(p), filepath.Join(string(p), "snapshot"))
	checkReservation(t, p, Reservation{Unreserved: SharedBlocks})
}

// Holdfast 0.3.0 created copy-on-write files, and its loop devices outlast an upgrade.
func TestExistingCopyOnWriteImage(t *testing.T) {
	p := imagePoolOn(t, "btrfs", 256*mib)
	i := image(p.volume(name))
	testkit.Must(t, p.DetachAll())
	content, err := os.ReadFile(i.file())
	testkit.Must(t, err)
	testkit.Must(t, os.Remove(i.file()))
	testkit.Must(t, os.WriteFile(i.file(), content, 0o600))
	testkit.Must(t, p.Attach(name))
	checkReservation(t, p, Reservation{Unreserved: CopyOnWriteFile})

	loop, err := i.openLoop()
	testkit.Must(t, err)
	defer loop.Close()
	testkit.Must(t, unix.IoctlSetInt(int(loop.Fd()), unix.LOOP_SET_DIRECT_IO, 1))
	checkReservation(t, p, Reservation{Unreserved: CopyOnWriteFile, UnsafeIO: true})
	testkit.Must(t, p.Attach(name))
	checkReservation(t, p, Reservation{Unreserved: CopyOnWriteFile})
}
