package dirpool

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filelock"
	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
)

// ErrDamaged is matched by the error for a volume whose image file is missing, or has a filesystem
// that cannot be mounted without a manual repair.
var ErrDamaged = errors.New("the volume is damaged")

// An image is the directory of a volume whose data is in an ext4 filesystem in a file:
//
//	disk.img   the file, fully allocated
//	fs/        where it is mounted
//	data       a link to fs/data
//
// The link dangles while the file is not mounted, as after a reboot, so that no kubelet can give a
// pod the bare mount point. It also hides lost+found.
type image string

func (i image) file() string       { return filepath.Join(string(i), "disk.img") }
func (i image) mountPoint() string { return filepath.Join(string(i), "fs") }
func (i image) data() string       { return filepath.Join(i.mountPoint(), dataDir) }

// Attach mounts the image file of a volume. It does nothing for other volumes. If the file is
// mounted already, it only corrects [Reservation.UnsafeIO].
func (p Pool) Attach(name string) error {
	i := image(p.volume(name))
	if _, err := os.Lstat(i.mountPoint()); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if !i.mounted() {
		if err := p.withSwapLock(i.mount); err != nil {
			return err
		}
	}
	if !i.reservation().UnsafeIO {
		return nil
	}
	loop, err := i.openLoop()
	if err != nil {
		return err
	}
	defer loop.Close()
	return loop.DisableDirectIO()
}

// DetachAll unmounts the image files of all volumes. Mounts in pods are left unchanged.
func (p Pool) DetachAll() error {
	names, _, err := list(string(p))
	for _, name := range names {
		err = errors.Join(err, image(p.volume(name)).unmount())
	}
	return err
}

// create creates the image and leaves it mounted.
func (i image) create(size int64) error {
	if err := i.createFile(); err != nil {
		return err
	}
	if err := i.allocate(size); err != nil {
		return err
	}

	// The usage type prevents a small volume from getting 1 KiB blocks, which would remain as it grows.
	// A discard, and the lazy zeroing of inode tables, would release the allocated space.
	options := "nodiscard,lazy_itable_init=0,lazy_journal_init=0"
	if err := run("mkfs.ext4", "-q", "-F", "-T", "default", "-b", "4096", "-m", "0", "-E", options, i.file()); err != nil {
		return err
	}
	// This fills any holes that mkfs has left in the file.
	if err := i.allocate(size); err != nil {
		return err
	}
	if err := os.Mkdir(i.mountPoint(), 0o700); err != nil {
		return err
	}

	if err := i.mount(); err != nil {
		return err
	}
	if err := os.Mkdir(i.data(), 0o700); err != nil {
		return err
	}
	return os.Symlink(filepath.Join(filepath.Base(i.mountPoint()), dataDir), filepath.Join(string(i), dataDir))
}

// allocate extends the file to at least size bytes. It reserves all of the file, because a
// filesystem whose device runs out of space reports I/O errors.
func (i image) allocate(size int64) error {
	f, err := os.OpenFile(i.file(), os.O_RDWR|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}

	size = max(size, info.Size())
	grows := size > info.Size()
	err = unix.Fallocate(int(f.Fd()), 0, 0, size)
	if errors.Is(err, unix.EOPNOTSUPP) {
		if !grows {
			return nil
		}
		err = f.Truncate(size)
	}
	if err == nil {
		return f.Sync()
	}

	err = &fs.PathError{Op: "allocate", Path: i.file(), Err: err}
	if grows {
		// The failed call may have extended the file partly.
		return errors.Join(err, f.Truncate(info.Size()))
	}
	return err
}

// openLoop returns the file's loop device.
//
// A copy-on-write filesystem gets no direct I/O. ext4 may change a page while it is being written,
// and on older kernels btrfs then stores a checksum that does not match, or mirrors that differ.
func (i image) openLoop() (blockdev.Loop, error) {
	return blockdev.OpenLoop(i.file(), blockdev.LoopOptions{DirectIO: !i.onCopyOnWrite(), NoDiscard: true})
}

// device returns the number of the device that is mounted at the image's mount point, or 0.
func (i image) device() uint64 {
	var outer, inner unix.Stat_t
	if unix.Lstat(string(i), &outer) != nil || unix.Lstat(i.mountPoint(), &inner) != nil {
		return 0
	}
	if outer.Dev == inner.Dev {
		return 0
	}
	return inner.Dev
}

func (i image) mounted() bool { return i.device() != 0 }

// mount mounts the image, unless it is mounted. The agent and a command may call it at the same time,
// so it locks the file: two loop devices on one file would corrupt it.
func (i image) mount() error {
	if i.mounted() {
		return nil
	}
	file, err := os.OpenFile(i.file(), os.O_RDONLY|unix.O_NOFOLLOW, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		return err
	}

	locked := filelock.Lock{File: file}
	defer locked.Close() //nolint:errcheck // nothing was written
	if err := unix.Flock(int(file.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: i.file(), Err: err}
	}
	if i.mounted() {
		return nil
	}

	loop, err := i.openLoop()
	if err != nil {
		return err
	}
	defer loop.Close()
	if !loop.Reused {
		err := repairFilesystem(loop)
		if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
			return fmt.Errorf("%w: %s: %w", ErrDamaged, i.file(), err)
		}
		if err != nil {
			return err
		}
	}

	err = unix.Mount(loop.Name(), i.mountPoint(), "ext4", 0, "")
	if errors.Is(err, unix.EINVAL) || IsCorruption(err) {
		return fmt.Errorf("%w: mount %s: %w", ErrDamaged, i.file(), err)
	}
	if err != nil {
		return fmt.Errorf("mount %s from %s: %w", i.file(), loop.Name(), err)
	}
	return nil
}

// IsCorruption reports whether err is how a filesystem reports unreadable or inconsistent metadata.
func IsCorruption(err error) bool {
	return errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EBADMSG) || errors.Is(err, unix.EIO)
}

// unmount unmounts the image. It does nothing for a volume without an image.
func (i image) unmount() error {
	if !i.mounted() {
		return nil
	}
	err := unix.Unmount(i.mountPoint(), unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EBUSY) {
		return fmt.Errorf("%w: a process has a file in %s open", ErrMounted, i.mountPoint())
	}
	if err != nil {
		return &fs.PathError{Op: "unmount", Path: i.mountPoint(), Err: err}
	}
	blockdev.RemoveIdleLoops()
	return nil
}

// grow extends the file and its filesystem, and leaves it mounted.
func (i image) grow(size int64) error {
	if err := i.mount(); err != nil {
		return err
	}
	if err := i.allocate(size); err != nil {
		return err
	}

	loop, err := i.openLoop()
	if err != nil {
		return err
	}
	defer loop.Close()
	if err := loop.Refresh(); err != nil {
		return err
	}

	// A mounted filesystem grows only with CAP_SYS_RESOURCE, so the fallback is to unmount it. The
	// fallback fails while a pod uses the volume.
	if errOnline := run("resize2fs", loop.Name()); errOnline != nil {
		if err := i.growOffline(loop); err != nil {
			return fmt.Errorf("%w; stop the volume's pods so that it can grow unmounted", errOnline)
		}
	}
	return i.allocate(size) // zeroing the new inode tables may have punched holes
}

func (i image) growOffline(loop blockdev.Loop) (err error) {
	if err := i.unmount(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, i.mount()) }()
	if err := repairFilesystem(loop, "-f"); err != nil {
		return err
	}
	return run("resize2fs", loop.Name())
}

// repairFilesystem makes the repairs that e2fsck considers safe. A filesystem of less than 8 MiB has no
// journal, and needs them after a power cut.
func repairFilesystem(loop blockdev.Loop, flags ...string) error {
	const uncorrected = 4 // lower exit codes report repairs
	err := run("e2fsck", append(flags, "-p", loop.Name())...)
	exit, ok := errors.AsType[*exec.ExitError](err)
	if ok && exit.ExitCode() > 0 && exit.ExitCode() < uncorrected {
		return nil
	}
	return err
}

// run runs a program of e2fsprogs. It cannot be cancelled, which could damage the filesystem.
func run(name string, args ...string) error {
	output, err := exec.Command(name, args...).CombinedOutput() //nolint:noctx // see above
	if errors.Is(err, exec.ErrNotFound) {
		return fmt.Errorf("%w (quota: Image needs the package e2fsprogs)", err)
	}
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.Join(strings.Fields(string(output)), " "))
	}
	return nil
}
