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

const loopControl = "/dev/loop-control"

// LoopOptions configure a new loop device.
type LoopOptions struct {
	// DirectIO avoids caching every page twice. The kernel ignores it where it cannot comply.
	DirectIO bool
	// NoDiscard requests a device that punches no holes into the file when it is trimmed. It has no
	// effect where loop devices cannot be created. Call [RemoveIdleLoops] after using the device.
	NoDiscard bool
}

// A Loop is an open loop device. The kernel detaches it once it is neither open nor mounted.
type Loop struct {
	*os.File
	// Reused indicates that the file was attached already, and so may be mounted.
	Reused bool
}

// OpenLoop returns the loop device of a regular file, and attaches a device if there is none. A file
// must never have two loop devices: their page caches would corrupt a filesystem in the file. Callers
// serialize calls for one file.
func OpenLoop(path string, options LoopOptions) (Loop, error) {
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
		dev, err = attachLoop(file, options)
		if !errors.Is(err, unix.EBUSY) {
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

// DisableDirectIO makes the device use the page cache. It may be in use.
func (l Loop) DisableDirectIO() error {
	if err := unix.IoctlSetInt(int(l.Fd()), unix.LOOP_SET_DIRECT_IO, 0); err != nil {
		return &fs.PathError{Op: "disable direct I/O on", Path: l.Name(), Err: err}
	}
	return nil
}

// LoopUsesDirectIO reports whether a device number is that of a loop device with direct I/O.
func LoopUsesDirectIO(device uint64) bool {
	flag, err := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/loop/dio", unix.Major(device), unix.Minor(device)))
	return err == nil && strings.TrimSpace(string(flag)) == "1"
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
		name := filepath.Base(filepath.Dir(filepath.Dir(attribute))) // such as loop0
		dev, err := os.OpenFile(filepath.Join("/dev", name), os.O_RDWR, 0)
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

func attachLoop(file *os.File, options LoopOptions) (*os.File, error) {
	control, err := os.OpenFile(loopControl, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	config := &unix.LoopConfig{Fd: uint32(file.Fd()), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	if options.DirectIO {
		config.Info.Flags |= unix.LO_FLAGS_DIRECT_IO
	}
	if options.NoDiscard {
		// This fails in a container whose /dev does not show new devices, which then uses an existing
		// device.
		if dev, err := attachWithoutDiscard(control, config); err == nil {
			return dev, nil
		}
	}

	number, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
	if err != nil {
		return nil, err
	}
	return configureLoop(number, config)
}

// configureLoop opens a loop device and attaches a file to it. The error matches EBUSY if the device
// has a file already.
func configureLoop(number int, config *unix.LoopConfig) (*os.File, error) {
	dev, err := os.OpenFile(fmt.Sprint("/dev/loop", number), os.O_RDWR, 0)
	if errors.Is(err, unix.ENXIO) {
		return nil, unix.EBUSY // It is being detached or removed.
	}
	if err != nil {
		return nil, err
	}
	if err := unix.IoctlLoopConfigure(int(dev.Fd()), config); err != nil {
		return nil, errors.Join(err, dev.Close())
	}
	return dev, nil
}
