package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"
	"unsafe"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/diskusage"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/projectquota"
	"github.com/holdfast-dev/holdfast/internal/linux/qgroup"
)

// Measure returns the usage of the volume at path by the cheapest applicable method: the size of a
// block device, statfs for a whole filesystem, a project quota, a btrfs qgroup, or a directory walk
// at background priority. A walked directory reports its own usage with the filesystem's capacity
// and free space. ctx cancels a walk, but not a system call that hangs on a device or server.
func (h *Host) Measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	usage, err := h.measure(ctx, path)
	if err != nil {
		return podvolumes.Usage{}, fmt.Errorf("measure the volume at %s: %w", path, err)
	}
	return usage, nil
}

func (h *Host) measure(ctx context.Context, path string) (podvolumes.Usage, error) {
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return podvolumes.Usage{}, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	if file.Mode&unix.S_IFMT == unix.S_IFBLK {
		return measureDevice(path)
	}

	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return podvolumes.Usage{}, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	usage := usageOf(&disk)
	if usage.CapacityBytes == nil && disk.Files == 0 {
		return podvolumes.Usage{}, podvolumes.ErrNoUsage
	}

	whole, err := h.isWholeFilesystem(path, &disk)
	if err != nil {
		return podvolumes.Usage{}, err
	}
	if whole {
		usage.Method = podvolumes.ByFilesystem
		return usage, nil
	}
	if file.Mode&unix.S_IFMT == unix.S_IFDIR {
		if quota, ok := h.quotaUsage(ctx, path); ok {
			return byQuota(usage, quota), nil
		}
	}

	if uint32(disk.Type) == unix.BTRFS_SUPER_MAGIC {
		if group, err := qgroup.Read(path); err == nil {
			return bySubvolume(usage, group), nil
		}
	}

	counted, asOf, err := h.scheduledWalk(ctx, path)
	if err != nil {
		return podvolumes.Usage{}, err
	}
	if counted == nil {
		// A directory on a network share reports the whole share, as upstream's NFS volumes do.
		usage.Method = podvolumes.ByFilesystem
		return usage, nil
	}
	usage.Method = podvolumes.ByWalk
	usage.Walked = asOf
	usage.UsedBytes = &counted.Bytes
	usage.InodesUsed = &counted.Inodes
	return usage, nil
}

// A WalkScheduler calls walk, or returns an earlier result for the directory at path. A nil result means
// that the directory must not be walked. The result includes every write before asOf.
type WalkScheduler func(ctx context.Context, path string, walk func() (diskusage.Usage, error)) (usage *diskusage.Usage, asOf time.Time, err error)

func (h *Host) scheduledWalk(ctx context.Context, path string) (*diskusage.Usage, time.Time, error) {
	if h.schedule == nil {
		counted, err := walk(ctx, path)
		return &counted, time.Time{}, err
	}
	return h.schedule(ctx, path, func() (diskusage.Usage, error) { return walk(ctx, path) })
}

// walk sums the files of a volume without keeping its mount busy, so the volume can be unmounted
// meanwhile.
func walk(ctx context.Context, path string) (diskusage.Usage, error) {
	if f, err := cloneMount(path); err == nil {
		defer f.Close()
		path = fmt.Sprintf("/proc/self/fd/%d", f.Fd())
	}
	// The suffix "/." makes the walk follow a hostPath that is a symlink.
	counted, err := diskusage.Measure(ctx, path+"/.", diskusage.Options{Background: true})
	if errors.Is(err, unix.ENOTDIR) {
		counted, err = diskusage.Measure(ctx, path, diskusage.Options{Background: true})
	}
	return counted, err
}

// cloneMount opens a detached clone of the mount at path, which disappears when it is closed. It
// fails if path is not a mount point.
func cloneMount(path string) (*os.File, error) {
	var s unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_NO_AUTOMOUNT, 0, &s); err != nil {
		return nil, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	if s.Attributes&unix.STATX_ATTR_MOUNT_ROOT == 0 || s.Mode&unix.S_IFMT != unix.S_IFDIR {
		return nil, unix.EINVAL
	}
	fd, err := unix.OpenTree(unix.AT_FDCWD, path, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return nil, &fs.PathError{Op: "open_tree", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// byQuota overrides the used bytes and inodes with a project's. If the project has a limit, statfs
// has already reported it as the capacity.
func byQuota(usage podvolumes.Usage, quota projectquota.Usage) podvolumes.Usage {
	usage.Method = podvolumes.ByQuota
	usage.UsedBytes = &quota.Bytes
	usage.InodesUsed = &quota.Inodes
	return usage
}

// bySubvolume overrides the usage with a btrfs qgroup's. statfs ignores the subvolume's limit, and
// qgroups do not count inodes.
func bySubvolume(usage podvolumes.Usage, group qgroup.Usage) podvolumes.Usage {
	usage.Method = podvolumes.ByQuota
	usage.UsedBytes = &group.Bytes
	usage.InodesUsed = nil
	if group.Limit > 0 {
		return usage.Within(group.Limit)
	}
	return usage
}

// usageOf converts statfs results. Available bytes exclude blocks reserved for root. A filesystem
// that allocates inodes dynamically reports a total of 0 inodes, and its inode counts are omitted.
func usageOf(disk *unix.Statfs_t) podvolumes.Usage {
	var u podvolumes.Usage
	if disk.Blocks > 0 {
		size := uint64(disk.Frsize)
		u.CapacityBytes = new(disk.Blocks * size)
		u.AvailableBytes = new(disk.Bavail * size)
		u.UsedBytes = new((disk.Blocks - min(disk.Bfree, disk.Blocks)) * size)
	}
	if disk.Files > 0 {
		u.Inodes = new(disk.Files)
		u.InodesFree = new(disk.Ffree)
		u.InodesUsed = new(disk.Files - min(disk.Ffree, disk.Files))
	}
	return u
}

// measureDevice returns the capacity of a block device. Its usage is known only to the application.
func measureDevice(path string) (podvolumes.Usage, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return podvolumes.Usage{}, err
	}
	defer func() { _ = f.Close() }() // read-only use
	var size uint64
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), unix.BLKGETSIZE64, uintptr(unsafe.Pointer(&size))); errno != 0 {
		return podvolumes.Usage{}, &fs.PathError{Op: "get size", Path: path, Err: errno}
	}
	return podvolumes.Usage{Method: podvolumes.ByDevice, CapacityBytes: &size}, nil
}

// tmpfsRootInode is the inode number of the root of every tmpfs since Linux 5.9.
const tmpfsRootInode = 1

// A mountKey distinguishes a mount from a later one at the same path, which may reuse its ID.
type mountKey struct {
	path              string
	id, device, inode uint64
}

// isWholeFilesystem reports whether the root of a filesystem, rather than a subdirectory, is mounted at
// path. The result is cached per mount, because on a full node reading the mount table takes a
// hundred times as long as the measurement.
func (h *Host) isWholeFilesystem(path string, disk *unix.Statfs_t) (bool, error) {
	var s unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, unix.AT_NO_AUTOMOUNT, unix.STATX_MNT_ID|unix.STATX_INO, &s); err != nil {
		return false, &fs.PathError{Op: "statx", Path: path, Err: err}
	}
	kernelReportsMountRoots := s.Attributes_mask&unix.STATX_ATTR_MOUNT_ROOT != 0
	isMountRoot := s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
	if kernelReportsMountRoots && !isMountRoot {
		return false, nil
	}
	if uint32(disk.Type) == unix.TMPFS_MAGIC && s.Ino == tmpfsRootInode {
		return true, nil // the common case: almost every new pod has a tmpfs for its token
	}

	key := mountKey{path, s.Mnt_id, unix.Mkdev(s.Dev_major, s.Dev_minor), s.Ino}
	if whole, known := h.wholeMounts.Get(key); known {
		return whole.(bool), nil
	}
	table, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return false, err
	}
	defer table.Close()
	whole, listed, err := wholeMount(table, s.Mnt_id)
	if listed {
		h.wholeMounts.Add(key, whole)
	}
	return whole, err
}

// wholeMount reports whether the mount with the given ID exposes the root of its filesystem. table
// is in the format of /proc/self/mountinfo; listed is false if it lacks that ID.
func wholeMount(table io.Reader, id uint64) (whole, listed bool, err error) {
	mounts, err := mounttable.Parse(table, func(m *mountinfo.Info) (skip, stop bool) {
		match := uint64(m.ID) == id
		return !match, match
	})
	if err != nil {
		return false, false, err
	}
	if len(mounts) == 0 {
		return false, false, nil
	}
	return mounts[0].Root == "/", true, nil
}
