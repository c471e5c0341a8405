package blockdev

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// A Loop is an open loop device. The kernel detaches it once it is neither open nor mounted.
type Loop struct {
	*os.File
	// Reused indicates that the file was attached already, and so may be mounted.
	Reused bool
}

// OpenLoop returns the loop device of a regular file, and attaches one if there is none. A file
// must never have two: their page caches would corrupt a filesystem in it. Callers serialize calls
// for one file.
func OpenLoop(path string) (Loop, error) {
	file, err := os.OpenFile(path, os.O_RDWR|unix.O_NOFOLLOW, 0)
	if err != nil {
		return Loop{}, err
	}
	defer file.Close()
	dev, err := findLoop(file)
	if dev != nil || err != nil {
		return Loop{File: dev, Reused: true}, err
	}
	// Another process can take a free device first.
	for range 64 {
		if dev, err = attachLoop(file); !errors.Is(err, unix.EBUSY) {
			break
		}
	}
	if err != nil {
		return Loop{}, fmt.Errorf("attach %s to a loop device: %w", path, err)
	}
	return Loop{File: dev}, nil
}

// Refresh makes the device as large as its file.
func (l Loop) Refresh() error {
	if err := unix.IoctlSetInt(int(l.Fd()), unix.LOOP_SET_CAPACITY, 0); err != nil {
		return &fs.PathError{Op: "resize", Path: l.Name(), Err: err}
	}
	return nil
}

// findLoop opens the loop device of file, or returns nil. It compares inodes, because the path that
// the kernel shows may be that of another mount namespace.
func findLoop(file *os.File) (*os.File, error) {
	var stat unix.Stat_t
	if err := unix.Fstat(int(file.Fd()), &stat); err != nil {
		return nil, &fs.PathError{Op: "stat", Path: file.Name(), Err: err}
	}
	attached, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
	if err != nil {
		return nil, err
	}
	for _, attribute := range attached {
		backing, err := os.ReadFile(attribute)
		if err != nil || filepath.Base(strings.TrimSpace(string(backing))) != filepath.Base(file.Name()) {
			continue // detached concurrently, or unrelated
		}
		dev, err := os.OpenFile(filepath.Join("/dev", filepath.Base(filepath.Dir(filepath.Dir(attribute)))), os.O_RDWR, 0)
		if errors.Is(err, unix.ENXIO) {
			continue // it is being detached
		}
		if err != nil {
			return nil, err
		}
		if info, err := unix.IoctlLoopGetStatus64(int(dev.Fd())); err == nil && info.Device == stat.Dev && info.Inode == stat.Ino {
			return dev, nil
		}
		dev.Close()
	}
	return nil, nil
}

func attachLoop(file *os.File) (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	dev, err := os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	// Direct I/O avoids caching every page twice. The kernel drops the flag where it cannot comply.
	config := unix.LoopConfig{Fd: uint32(file.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR | unix.LO_FLAGS_DIRECT_IO}}
	if err := unix.IoctlLoopConfigure(int(dev.Fd()), &config); err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	return dev, nil
}
