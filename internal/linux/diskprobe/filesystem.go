package diskprobe

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/blockdev"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttree"
)

// pseudoFilesystems are kernel interfaces, which store no files.
var pseudoFilesystems = []string{
	"autofs", "binfmt_misc", "bpf", "cgroup", "cgroup2", "configfs", "debugfs", "devpts", "devtmpfs", "efivarfs", "fusectl",
	"hugetlbfs", "mqueue", "nfsd", "proc", "pstore", "rpc_pipefs", "securityfs", "selinuxfs", "sysfs", "tracefs",
}

// openMount opens the directory that ref refers to, if it is a mount point in parent.
func (v *view) openMount(parent, ref *os.File) (*handle, error) {
	m, err := v.mountAt(parent, ref)
	if err != nil {
		return nil, err
	}
	if slices.Contains(pseudoFilesystems, m.fsType) {
		return nil, fmt.Errorf("%w: %s is a pseudo filesystem", ErrUnsupported, m.fsType)
	}

	dir, err := openDirectory(ref, ".")
	if err != nil {
		return nil, err
	}
	var stat unix.Statfs_t
	if err := unix.Fstatfs(int(dir.Fd()), &stat); err != nil {
		return nil, errors.Join(err, dir.Close())
	}

	path := fmt.Sprint("/proc/self/fd/", dir.Fd())
	if err := checkNotShutDown(path, &stat); err != nil {
		return nil, errors.Join(err, dir.Close())
	}

	id, err := v.identifyMount(dir, m, &stat)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	readOnly := stat.Flags&unix.ST_RDONLY != 0 || v.rejectsWrites(m, path)
	return &handle{file: dir, id: id, readOnly: readOnly, mount: m, stamp: stampOf(dir, &stat)}, nil
}

func openDirectory(parent *os.File, name string) (*os.File, error) {
	fd, err := unix.Openat(int(parent.Fd()), name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), filepath.Join(parent.Name(), name)), nil
}

// mountAt returns the mount whose top is dir, a directory in parent. The error matches ErrNotMountPoint
// if both directories are on the same mount.
func (v *view) mountAt(parent, dir *os.File) (*mount, error) {
	outer, err := mounttree.MountID(parent)
	if err != nil {
		return nil, err
	}
	id, err := mounttree.MountID(dir)
	if err != nil {
		return nil, err
	}
	if id != outer {
		table, err := v.liveMounts.get() // dir is open, so its mount ID cannot be reused
		if err != nil {
			return nil, err
		}
		if m := table.byID[id]; m != nil {
			return m, nil
		}
	}
	if filepath.Base(dir.Name()) == "lost+found" {
		return nil, fmt.Errorf("%w: it belongs to the filesystem of the discovery directory itself; "+
			"if that disk is meant to be a volume, stop the node or the provisioner, which keeps the directory open, "+
			"and mount it on a subdirectory of the discovery directory instead", ErrNotMountPoint)
	}
	return nil, fmt.Errorf("%w: mount a filesystem on it (a container needs mountPropagation HostToContainer to see that)", ErrNotMountPoint)
}

func (v *view) identifyMount(dir *os.File, m *mount, stat *unix.Statfs_t) (Identity, error) {
	if stat.Blocks == 0 {
		return Identity{}, ErrNoCapacity
	}

	id, err := v.backingDevice(m.device())
	if err != nil {
		return Identity{}, err
	}
	id.Kind = Filesystem
	id.Size = int64(stat.Blocks * uint64(stat.Bsize))
	id.Boot = v.boot
	id.Superblock = m.superblock
	id.FSType = escape(m.fsType)
	id.Root = escape(m.root)
	id.Volatile = id.Volatile || m.fsType == "tmpfs"
	id.FilesystemUUID = mountedUUID(dir, m.fsType)
	switch m.fsType {
	case "ext2", "ext3", "ext4", "btrfs", "tmpfs", "zfs":
		// Other local filesystems derive their ID from the device number, which can change.
		if stat.Fsid != (unix.Fsid{}) {
			id.FSID = fmt.Sprintf("%08x%08x", uint32(stat.Fsid.Val[0]), uint32(stat.Fsid.Val[1]))
		}
	case "nfs", "nfs4", "cifs", "ceph", "virtiofs", "9p":
		id.FSID = escape(m.source)
	}
	return id, nil
}

// escape encodes a field of the mount table so that it survives a JSON round trip. It returns a
// copy, so that an identity does not pin the text of the whole table.
func escape(field string) string { return strings.Clone((&url.URL{Path: field}).EscapedPath()) }

// mountedUUID returns the UUID of a mounted filesystem, or "" if it reports none.
func mountedUUID(dir *os.File, fsType string) string {
	var request, offset uintptr // The UUID is at offset in the result of the ioctl.
	switch fsType {
	case "xfs":
		request = 0x80705864 // XFS_IOC_FSGEOMETRY_V1
		offset = 64
	case "btrfs":
		request = 0x8400941f // BTRFS_IOC_FS_INFO
		offset = 16
	default:
		request = 0x80111500 // FS_IOC_GETFSUUID, since Linux 6.9
		offset = 1
	}

	var result [1024]byte
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), request, uintptr(unsafe.Pointer(&result))); errno != 0 {
		return ""
	}
	return blockdev.FormatUUID(result[offset : offset+16])
}
