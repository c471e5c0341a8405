package projectquota

import (
	"errors"
	"fmt"
	"io"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Constants from linux/fs.h and linux/quota.h that golang.org/x/sys/unix lacks.
const (
	inherit = 0x200 // FS_XFLAG_PROJINHERIT

	getXattr = 0x801c581f // FS_IOC_FSGETXATTR
	setXattr = 0x401c5820 // FS_IOC_FSSETXATTR

	getQuota     = 0x800007 // Q_GETQUOTA
	setQuota     = 0x800008 // Q_SETQUOTA
	projectQuota = 2        // PRJQUOTA
	blockLimits  = 1        // QIF_BLIMITS

	quotaBlock = 1024 // the unit of limits, in bytes
)

// xattr is struct fsxattr.
type xattr struct {
	flags, extentSize, extents, project, cowExtentSize uint32
	_                                                  [8]byte
}

// quota is struct if_dqblk.
type quota struct {
	hardBlocks, softBlocks, bytes  uint64
	hardInodes, softInodes, inodes uint64
	blockTime, inodeTime           uint64
	valid                          uint32
	_                              uint32
}

// A directory is an open directory.
type directory struct{ file *os.File }

// open opens a directory without following a symlink or blocking.
func open(dir string) (directory, error) {
	file, err := os.OpenFile(dir, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	return directory{file}, err
}

func (d directory) close() { _ = d.file.Close() } // read-only

// parent opens the directory's current parent.
func (d directory) parent() (directory, error) {
	fd, err := unix.Openat(int(d.file.Fd()), "..", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return directory{}, fmt.Errorf("open parent directory: %w", err)
	}
	return directory{os.NewFile(uintptr(fd), "..")}, nil
}

// project returns the directory's project ID, 0 if it has none, and its flags.
func (d directory) project() (project, flags uint32, err error) {
	var x xattr
	if err := d.ioctl(getXattr, &x); err != nil {
		return 0, 0, err
	}
	return x.project, x.flags, nil
}

func (d directory) setProject(project, flags uint32) error {
	var x xattr
	if err := d.ioctl(getXattr, &x); err != nil {
		return err
	}
	x.project = project
	x.flags = flags
	return d.ioctl(setXattr, &x)
}

func (d directory) ioctl(request uintptr, x *xattr) error {
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, d.file.Fd(), request, uintptr(unsafe.Pointer(x)))
	switch errno {
	case 0:
		return nil
	case unix.ENOTTY, unix.EOPNOTSUPP, unix.ENOSYS, unix.EINVAL:
		return ErrNone // unsupported by this filesystem
	default:
		return fmt.Errorf("attributes: %w", errno)
	}
}

// usage returns the usage of a project, which is zero for an unused ID.
func (d directory) usage(project uint32) (Usage, error) {
	var q quota
	err := d.quotactl(getQuota, project, &q)
	if errors.Is(err, unix.ENOENT) {
		err = nil // xfs has no quota record for an unused ID.
	}
	if err != nil {
		return Usage{}, err
	}
	limit := q.hardBlocks
	if q.softBlocks > 0 {
		limit = q.softBlocks // statfs also prefers the soft limit
	}
	return Usage{Project: project, Bytes: q.bytes, Inodes: q.inodes, Limit: limit * quotaBlock}, nil
}

// setLimit sets a project's limits. statfs reports the soft limit, and the hard limit is enforced.
func (d directory) setLimit(project uint32, l Limit) error {
	q := quota{softBlocks: blocks(l.Bytes), valid: blockLimits}
	if l.Bytes > 0 {
		q.hardBlocks = q.softBlocks + blocks(l.Slack)
	}
	return d.quotactl(setQuota, project, &q)
}

func blocks(bytes uint64) uint64 {
	if bytes%quotaBlock > 0 {
		return bytes/quotaBlock + 1
	}
	return bytes / quotaBlock
}

func (d directory) quotactl(command uintptr, project uint32, q *quota) error {
	_, _, errno := unix.Syscall6(unix.SYS_QUOTACTL_FD, d.file.Fd(), command<<8|projectQuota, uintptr(project), uintptr(unsafe.Pointer(q)), 0, 0)
	switch errno {
	case 0:
		return nil
	case unix.ESRCH, unix.ENOSYS, unix.EOPNOTSUPP, unix.ENOTTY, unix.EINVAL, unix.ENODEV, unix.ENOTBLK:
		return ErrNone // disabled, or unsupported by the kernel or filesystem
	default:
		return fmt.Errorf("quotactl: %w", errno)
	}
}

func (d directory) isEmpty() (bool, error) {
	_, err := d.file.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		return true, nil
	}
	return false, err
}
