package fsgroup

import (
	"bytes"
	"encoding/binary"
	"errors"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// These system call wrappers pass each file name in place, from the getdents buffer. Package unix
// would copy every name for every call, which is a tenth of the total cost.

// A cname is a NUL-terminated file name.
type cname []byte

// itself is the empty name, which refers to the descriptor's own file.
var itself = cname{0}

func nameOf(s string) cname { return append(cname(s), 0) }

func (n cname) String() string { return unix.ByteSliceToString(n) }

// A listing is one batch of raw getdents(2) output.
type listing []byte

// buffers is a pool of getdents buffers.
var buffers = sync.Pool{New: func() any { return new([16 << 10]byte) }}

// list returns the next batch of entries of the directory open as fd. It is empty at the end.
func list(fd int) (listing, error) {
	buffer := buffers.Get().(*[16 << 10]byte)
	defer buffers.Put(buffer)
	for {
		n, err := unix.Getdents(fd, buffer[:])
		switch {
		case err == nil:
			return bytes.Clone(buffer[:n]), nil
		case !errors.Is(err, unix.EINTR):
			return nil, err
		}
	}
}

// Field offsets in struct linux_dirent64.
const (
	lengthAt = 16 // d_reclen
	nameAt   = 19 // d_name
)

// names yields each name except "." and "..".
func (l listing) names(yield func(cname) bool) {
	for len(l) > nameAt {
		length := int(binary.NativeEndian.Uint16(l[lengthAt:]))
		name := cname(l[nameAt:length])
		l = l[length:]
		if !isDots(name) && !yield(name) {
			return
		}
	}
}

func isDots(name cname) bool {
	if name[0] != '.' {
		return false
	}
	if name[1] == 0 {
		return true
	}
	return name[1] == '.' && name[2] == 0
}

const statMask = unix.STATX_TYPE | unix.STATX_MODE | unix.STATX_NLINK | unix.STATX_UID | unix.STATX_GID

// statAt calls statx on name in dir, without following symlinks.
func statAt(dir int, name cname, stat *unix.Statx_t) error {
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_EMPTY_PATH
	_, _, errno := unix.Syscall6(unix.SYS_STATX, uintptr(dir), uintptr(unsafe.Pointer(unsafe.SliceData(name))),
		flags, statMask, uintptr(unsafe.Pointer(stat)), 0)
	return errnoErr(errno)
}

// openAt opens name in dir.
func openAt(dir int, name cname, flags, resolve uint64) (int, error) {
	how := unix.OpenHow{Flags: flags | unix.O_CLOEXEC, Resolve: resolve}
	for {
		fd, _, errno := unix.Syscall6(unix.SYS_OPENAT2, uintptr(dir), uintptr(unsafe.Pointer(unsafe.SliceData(name))),
			uintptr(unsafe.Pointer(&how)), unsafe.Sizeof(how), 0, 0)
		if errno != unix.EINTR && errno != unix.EAGAIN { // EAGAIN means that a rename raced with the open
			return int(fd), errnoErr(errno)
		}
	}
}

// chownAt sets the group of name in dir.
func chownAt(dir int, name cname, gid uint32) error {
	const sameOwner = ^uintptr(0)
	_, _, errno := unix.Syscall6(unix.SYS_FCHOWNAT, uintptr(dir), uintptr(unsafe.Pointer(unsafe.SliceData(name))),
		sameOwner, uintptr(gid), unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH, 0)
	return errnoErr(errno)
}

// chmodAt sets the permissions of name in dir. It returns EOPNOTSUPP for a symlink, and ENOSYS
// before Linux 6.6.
func chmodAt(dir int, name cname, mode uint32) error {
	_, _, errno := unix.Syscall6(unix.SYS_FCHMODAT2, uintptr(dir), uintptr(unsafe.Pointer(unsafe.SliceData(name))),
		uintptr(mode), unix.AT_SYMLINK_NOFOLLOW|unix.AT_EMPTY_PATH, 0, 0)
	return errnoErr(errno)
}

// errnoErr converts the result of a system call to an error, which is nil for 0.
func errnoErr(errno unix.Errno) error {
	if errno == 0 {
		return nil
	}
	return errno
}

// closeFD closes a descriptor that was not written to.
func closeFD(fd int) { _ = unix.Close(fd) }
