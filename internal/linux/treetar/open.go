package treetar

import (
	"errors"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// openContent opens a regular file for reading. The error is errChanged if another kind of file has taken its place.
func (e *entry) openContent() (*os.File, error) {
	handle, err := unix.Openat(e.dirFD(), e.name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("open", err)
	}
	return openRegular(handle, e.name)
}

// openBeneath is openContent for a path below the directory top. It resolves the path with one system call,
// whereas an os.Root would open each directory of the path.
func openBeneath(top *os.File, path string) (*os.File, error) {
	how := &unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_SYMLINKS}
	for {
		handle, err := unix.Openat2(int(top.Fd()), path, how)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, &os.PathError{Op: "openat2", Path: path, Err: err}
		}
		return openRegular(handle, path)
	}
}

// openRegular opens the file of an O_PATH descriptor for reading, and closes the descriptor. It checks the type
// first: a container can replace a file with a device node, and opening a device has side effects.
func openRegular(handle int, name string) (*os.File, error) {
	defer unix.Close(handle) //nolint:errcheck // nothing is written
	var stat unix.Stat_t
	if err := unix.Fstat(handle, &stat); err != nil {
		return nil, os.NewSyscallError("fstat", err)
	}
	if stat.Mode&unix.S_IFMT != unix.S_IFREG {
		return nil, errChanged
	}

	// Without O_NONBLOCK, the holder of a lease on the file could delay the call.
	const flags = unix.O_RDONLY | unix.O_NOATIME | unix.O_NONBLOCK | unix.O_CLOEXEC
	for {
		fd, err := unix.Open("/proc/self/fd/"+strconv.Itoa(handle), flags, 0)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil {
			return nil, os.NewSyscallError("open", err)
		}
		return os.NewFile(uintptr(fd), name), nil
	}
}
