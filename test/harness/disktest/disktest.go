// Package disktest creates real block devices and mounts for tests, and injects disk faults.
// Everything requires root, and is undone when the test ends.
package disktest

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/test/harness/testenv"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A Device is a loop device. It is not safe for concurrent use.
type Device struct {
	Path    string // in /dev; empty while detached
	Backing string // the file that holds its bytes

	t testing.TB
}

// Loop returns a loop device of size bytes, all zero.
func Loop(t testing.TB, size int64) *Device {
	t.Helper()
	return LoopIn(t, t.TempDir(), size)
}

// LoopIn is Loop with the backing file in dir. On ramfs such a device cannot discard.
func LoopIn(t testing.TB, dir string, size int64) *Device {
	t.Helper()
	testenv.Need(t, "root", "loop")
	file, err := os.CreateTemp(dir, "disk-*.img")
	testkit.Must(t, err)
	testkit.Must(t, errors.Join(file.Truncate(size), file.Close()))
	d := &Device{Backing: file.Name(), t: t}
	d.Reattach()
	t.Cleanup(d.Detach)
	return d
}

// Reattach attaches the same bytes under another name, as a reboot may.
func (d *Device) Reattach() {
	d.t.Helper()
	path := Run(d.t, "losetup", "--find", "--show", "--partscan", d.Backing)
	d.Detach()
	d.Path = path
}

// ReattachWithoutSerial is Reattach for a device that is to have only an address, like a virtual disk. A loop device has no
// serial number once the name of its file is gone.
func (d *Device) ReattachWithoutSerial() {
	d.t.Helper()
	file := d.Backing
	d.Backing += ".gone"
	testkit.Must(d.t, os.Link(file, d.Backing))
	d.Reattach()
	testkit.Must(d.t, os.Remove(d.Backing))
	d.Backing = file
}

// Detach removes the device as soon as no process has it open. Its name may then be reused for any
// other device, so remove the links to it first.
func (d *Device) Detach() {
	d.t.Helper()
	if d.Path != "" {
		Run(d.t, "losetup", "--detach", d.Path)
		d.Path = ""
	}
}

// Grow sets the size in bytes. It also shrinks a device, and repairs a broken one.
func (d *Device) Grow(size int64) {
	d.t.Helper()
	testkit.Must(d.t, os.Truncate(d.Backing, size))
	Run(d.t, "losetup", "--set-capacity", d.Path)
}

// Break loses the device's bytes, and makes reading them fail with EIO.
func (d *Device) Break() {
	d.t.Helper()
	testkit.Must(d.t, os.Truncate(d.Backing, 0))
}

// Partition adds a partition of size bytes at start to the kernel, and returns its path. It writes
// no partition table.
func (d *Device) Partition(number int, start, size int64) string {
	d.t.Helper()
	// After each write to a disk, udev reads its partition table again, which would remove the partition.
	if _, err := os.Stat("/run/udev/control"); err == nil {
		Run(d.t, "udevadm", "settle")
	}
	disk, err := os.Open(d.Path)
	testkit.Must(d.t, err)
	defer disk.Close()

	// This is the call of addpart(8), which Debian 13 does not have.
	partition := unix.BlkpgPartition{Start: start, Length: size, Pno: int32(number)}
	request := unix.BlkpgIoctlArg{Op: unix.BLKPG_ADD_PARTITION, Datalen: int32(unsafe.Sizeof(partition)), Data: (*byte)(unsafe.Pointer(&partition))}
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, disk.Fd(), unix.BLKPG, uintptr(unsafe.Pointer(&request))); errno != 0 {
		d.t.Fatalf("add partition %d to %s: %v", number, d.Path, errno)
	}
	return fmt.Sprint(d.Path, "p", number)
}

// Zram sets up an unused zram device with size bytes, and returns its path. A host may have only
// one, so it waits for other tests to release theirs.
func Zram(t testing.TB, size int64) string {
	t.Helper()
	testenv.Need(t, "root")
	dirs, err := filepath.Glob("/sys/block/zram*")
	testkit.Must(t, err)
	var dir string
	// A device that holds the host's swap never becomes free.
	swaps, _ := os.ReadFile("/proc/swaps") // a kernel without swap has no such file
	dirs = slices.DeleteFunc(dirs, func(dir string) bool { return bytes.Contains(swaps, []byte("/"+filepath.Base(dir)+" ")) })
	err = whileBusy(func() error {
		err := os.ErrNotExist
		for _, dir = range dirs {
			// The kernel returns EBUSY for a device that has a size, and so may hold data.
			if err = os.WriteFile(dir+"/disksize", fmt.Append(nil, size), 0); err == nil {
				break
			}
		}
		return err
	})
	if err != nil {
		testenv.Lack(t, "zram", fmt.Errorf("no unused device (modprobe zram): %w", err))
	}
	t.Cleanup(func() { testkit.Must(t, whileBusy(func() error { return os.WriteFile(dir+"/reset", []byte("1"), 0) })) })
	return "/dev/" + filepath.Base(dir)
}

// Mkfs creates a filesystem on a device. XFS needs 300 MiB, btrfs 110 MiB.
func Mkfs(t testing.TB, fsType, device string) {
	t.Helper()
	testenv.Need(t, "mkfs."+fsType)
	flags := "-qf"
	if strings.HasPrefix(fsType, "ext") {
		flags = "-qF"
	}
	Run(t, "mkfs."+fsType, flags, device)
}

// Mount mounts source on dir, which it creates.
func Mount(t testing.TB, source, dir, fsType string) {
	t.Helper()
	mount(t, source, dir, fsType, 0, "")
}

// ShutDown shuts the ext4 or xfs at dir down, as the kernel does after an error.
func ShutDown(t testing.TB, dir string) {
	t.Helper()
	const request, withoutFlush = 0x8004587d, 2 // FS_IOC_SHUTDOWN
	f, err := os.Open(dir)
	testkit.Must(t, err)
	defer f.Close()
	testkit.Must(t, unix.IoctlSetPointerInt(int(f.Fd()), request, withoutFlush))
}

// Tmpfs mounts a tmpfs of 64 MiB on dir, which it creates.
func Tmpfs(t testing.TB, dir string) {
	t.Helper()
	mount(t, "tmpfs", dir, "tmpfs", 0, "size=64m")
}

// MountTmpfs is Tmpfs for a caller that unmounts a directory above dir in the end.
func MountTmpfs(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return unix.Mount("tmpfs", dir, "tmpfs", 0, "size=64m")
}

// Bind mounts the directory source on dir. It creates both.
func Bind(t testing.TB, source, dir string) {
	t.Helper()
	testkit.Must(t, os.MkdirAll(source, 0o755))
	mount(t, source, dir, "", unix.MS_BIND, "")
}

func mount(t testing.TB, source, dir, fsType string, flags uintptr, options string) {
	t.Helper()
	testenv.Need(t, "root")
	testkit.Must(t, os.MkdirAll(dir, 0o755))
	if err := whileBusy(func() error { return unix.Mount(source, dir, fsType, flags, options) }); err != nil {
		t.Fatalf("mount %s on %s: %v", source, dir, err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW) }) // unless the test did
}

// Unmount unmounts dir as soon as it is not busy.
func Unmount(t testing.TB, dir string) {
	t.Helper()
	if err := whileBusy(func() error { return unix.Unmount(dir, 0) }); err != nil {
		t.Fatalf("unmount %s: %v", dir, err)
	}
}

// Link atomically points link at target.
func Link(t testing.TB, target, link string) {
	t.Helper()
	// Staged outside the link's directory, where it could be discovered.
	staged := filepath.Dir(link) + ".link"
	testkit.Must(t, os.Symlink(target, staged))
	testkit.Must(t, os.Rename(staged, link))
}

// Fill creates a file that takes all the space of its filesystem, which must be small.
func Fill(t testing.TB, path string) {
	t.Helper()
	var stat unix.Statfs_t
	testkit.Must(t, unix.Statfs(filepath.Dir(path), &stat))
	if int64(stat.Blocks)*stat.Bsize > 1<<30 {
		t.Fatalf("%s is not on a filesystem that a test made", path)
	}
	file, err := os.Create(path)
	testkit.Must(t, err)
	defer file.Close()
	for size, step := int64(0), int64(16<<20); step >= 1024; {
		if err := unix.Fallocate(int(file.Fd()), 0, size, step); errors.Is(err, unix.ENOSPC) {
			step /= 4
		} else {
			testkit.Must(t, err)
			size += step
		}
	}
}

// Run runs a program and returns its standard output, trimmed.
func Run(t testing.TB, program string, args ...string) string {
	t.Helper()
	testenv.Need(t, program)
	var stderr bytes.Buffer
	cmd := exec.Command(program, args...) //nolint:noctx // it also runs in cleanups, when the test's context is done
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
	}
	return string(bytes.TrimSpace(out))
}

func whileBusy(attempt func() error) error {
	deadline := time.Now().Add(time.Minute)
	for {
		if err := attempt(); !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
		<-time.After(5 * time.Millisecond)
	}
}
