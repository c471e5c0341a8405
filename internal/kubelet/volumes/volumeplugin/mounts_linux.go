package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"k8s.io/mount-utils"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// mountTmpfs mounts a tmpfs of at most size bytes on dir; 0 means the kernel's default, half of the
// memory. It disables swapping where the kernel supports that (6.4 and later). It uses the system
// call rather than mount(8), because a node mounts hundreds of these at startup.
func mountTmpfs(dir string, size int64, mode uint32) error {
	options := fmt.Sprintf("mode=%o", mode)
	if size > 0 {
		options += fmt.Sprintf(",size=%d", size)
	}
	err := unix.Mount("tmpfs", dir, "tmpfs", 0, options+",noswap")
	if errors.Is(err, unix.EINVAL) {
		err = unix.Mount("tmpfs", dir, "tmpfs", 0, options)
	}
	if err != nil {
		return &fs.PathError{Op: "mount tmpfs", Path: dir, Err: err}
	}
	return nil
}

// mountHugePages mounts a hugetlbfs with pages of pageSize bytes on dir. It stores at most size
// bytes, rounded up to whole pages; if size is 0, only the host and the pod's cgroup limit it.
func mountHugePages(dir string, pageSize, size int64) error {
	options := fmt.Sprintf("pagesize=%d", pageSize)
	if size > 0 {
		options += fmt.Sprintf(",size=%d", (size+pageSize-1)/pageSize*pageSize)
	}
	if err := unix.Mount("nodev", dir, "hugetlbfs", 0, options); err != nil {
		return &fs.PathError{Op: fmt.Sprintf("mount huge pages of %d bytes", pageSize), Path: dir, Err: err}
	}
	return nil
}

// mounted reports whether path is a mount point. It does not follow symlinks and never accesses the
// mounted filesystem, which may be hung or dead. If path does not exist, the error matches
// fs.ErrNotExist.
func mounted(path string) (bool, error) {
	parent, err := openAt(unix.AT_FDCWD, filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return false, err
	}
	defer closeFD(parent)
	isMount, err := mountedAt(parent, filepath.Base(path))
	if err != nil {
		return false, &fs.PathError{Op: "open", Path: path, Err: errors.Unwrap(err)}
	}
	return isMount, nil
}

// mountedAt is [mounted] for an entry of the directory open as parent.
func mountedAt(parent int, name string) (bool, error) {
	fd, err := openAt(parent, name, unix.O_PATH|unix.O_NOFOLLOW, unix.RESOLVE_NO_XDEV)
	if errors.Is(err, unix.EXDEV) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	closeFD(fd)
	return false, nil
}

// mountPoints returns this process's mount points in mount order.
func mountPoints() ([]string, error) {
	infos, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	points := make([]string, 0, len(infos))
	for _, info := range infos {
		points = append(points, info.Mountpoint)
	}
	return points, nil
}

// hasOption reports whether a comma-separated list of mount options contains option.
func hasOption(options, option string) bool {
	return slices.Contains(strings.Split(options, ","), option)
}

// bindsOf returns the mount points of the bind mounts of dir, which is a path without symlinks.
func bindsOf(dir string) ([]string, error) {
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	var holder *mountinfo.Info
	for _, m := range mounts {
		if fspath.Within(dir, m.Mountpoint) { // A later mount covers the earlier ones.
			holder = m
		}
	}
	if holder == nil {
		return nil, fmt.Errorf("no mount in the mount table contains %s", dir)
	}

	root := filepath.Join(holder.Root, strings.TrimPrefix(dir, holder.Mountpoint))
	var points []string
	for _, m := range mounts {
		if m != holder && m.Major == holder.Major && m.Minor == holder.Minor && m.Root == root {
			points = append(points, m.Mountpoint)
		}
	}
	return points, nil
}

// unmount removes every mount on path. A missing mount or path is not an error. A busy mount is an error,
// because its users must exit first.
func unmount(path string) error {
	for {
		isMount, err := mounted(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err == nil && !isMount {
			return nil
		}
		if err != nil && !stale(err) {
			return err
		}
		if err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW); err != nil {
			if errors.Is(err, unix.EINVAL) { // unmounted concurrently
				return nil
			}
			return &fs.PathError{Op: "unmount", Path: path, Err: err}
		}
	}
}

// stale reports whether err comes from a mount whose server or device is gone.
func stale(err error) bool {
	return mount.IsCorruptedMnt(err)
}

// bind bind mounts the file or directory open as fd on target.
func bind(fd int, target string) error {
	if err := unix.Mount(byFD(fd), target, "", unix.MS_BIND, ""); err != nil {
		return &fs.PathError{Op: "bind", Path: target, Err: err}
	}
	return nil
}

// byFD returns a path to the file open as fd, regardless of renames.
func byFD(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// detach lazily unmounts path. Processes that use the mount can continue to use it.
func detach(path string) error {
	if err := unix.Unmount(path, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH); err != nil {
		return &fs.PathError{Op: "detach", Path: path, Err: err}
	}
	return nil
}

// resolveBelow confines path resolution to the starting directory.
const resolveBelow = unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS

// openAt opens name relative to dir with the given openat2(2) resolve flags.
func openAt(dir int, name string, flags, resolve uint64) (int, error) {
	var fd int
	var err error
	for range maxOpenAttempts {
		fd, err = unix.Openat2(dir, name, &unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: resolve})
		if err == nil {
			return fd, nil
		}
		if !errors.Is(err, unix.EINTR) && !errors.Is(err, unix.EAGAIN) { // EAGAIN: a rename raced with ".."
			break
		}
	}
	return -1, &fs.PathError{Op: "open", Path: name, Err: err}
}

// maxOpenAttempts is how often an open is tried if it races with a rename. The attempts are limited
// because a pod can rename files continuously.
const maxOpenAttempts = 10_000

// eachName calls do for every entry of the directory open as fd, until ctx is done. It continues
// after errors from do and returns the first few. It reads in batches, so the directory may be of
// any size.
func eachName(ctx context.Context, fd int, path string, do func(name string) error) error {
	dirFD, err := openAt(fd, ".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(dirFD), path)
	var errs []error
	for {
		names, err := f.Readdirnames(1024)
		for _, name := range names {
			if ctx.Err() != nil {
				errs = append(errs, context.Cause(ctx))
				errs = append(errs, f.Close())
				return errors.Join(errs...)
			}
			if err := do(name); err != nil && len(errs) < 5 {
				errs = append(errs, err)
			}
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			errs = append(errs, err)
			break
		}
	}
	errs = append(errs, f.Close())
	return errors.Join(errs...)
}

// closeFD closes a descriptor that was not written to.
func closeFD(fd int) { _ = unix.Close(fd) }
