package poddir

import (
	"errors"
	"fmt"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ReadIn reads the file name below dir, up to limit bytes. A pod controls the contents of dir, so
// symlinks are followed only within it and anything but a regular file is an error. The type is
// checked before the file is opened, because pods can create device nodes and opening one has side
// effects.
func (f *Dirs) ReadIn(dir, name string, limit int64) (content []byte, err error) {
	file, err := openRegular(dir, name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	content, err = io.ReadAll(io.LimitReader(file, limit+1))
	if err == nil && int64(len(content)) > limit {
		return nil, fmt.Errorf("%s in %s has more than %d bytes", name, dir, limit)
	}
	return content, err
}

// openRegular opens the regular file name below dir for reading. It checks the type through an O_PATH
// handle, which does not open the file, and then opens that same file through /proc.
func openRegular(dir, name string) (*os.File, error) {
	root, err := os.OpenFile(dir, unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	handle, err := openHandle(int(root.Fd()), name)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	info, err := handle.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s in %s is not a regular file", name, dir)
	}
	return os.Open(fmt.Sprintf("/proc/self/fd/%d", handle.Fd()))
}

// openHandle returns an O_PATH handle for name below the directory root.
func openHandle(root int, name string) (*os.File, error) {
	for {
		fd, err := unix.Openat2(root, name, &unix.OpenHow{
			Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_BENEATH | unix.RESOLVE_NO_MAGICLINKS,
		})
		switch {
		case errors.Is(err, unix.EINTR) || errors.Is(err, unix.EAGAIN): // a rename raced with ".."
			continue
		case err != nil:
			return nil, &os.PathError{Op: "open", Path: name, Err: err}
		}
		return os.NewFile(uintptr(fd), name), nil
	}
}
