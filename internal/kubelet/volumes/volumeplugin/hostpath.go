package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// A partialError may concern only some disks inside a volume.
type partialError interface {
	error
	// IsPartial reports whether the volume's own disk is there, and has passed all checks.
	IsPartial() bool
	// Spares reports whether a subPath at dir is not concerned.
	Spares(dir string) bool
}

// checkForPod returns an error if a whole pod must wait for a hostPath. If the pod mounts only subPaths, a missing
// disk inside the volume stops only the containers that use that disk, in [Host.CheckHostPath].
func (h *Host) checkForPod(ctx context.Context, v *podvolumes.Volume) error {
	err := h.checkCurrent(ctx, v)
	if partial, ok := errors.AsType[partialError](err); ok && v.BySubPath && partial.IsPartial() {
		return nil
	}
	return err
}

// CheckHostPath repeats the checks of a hostPath or local volume, or of a subPath of it, for a container that is about
// to start. A disk, a device or a socket may have gone since SetUp, and the runtime creates a path that is missing.
// The call may be concurrent with all others.
func (h *Host) CheckHostPath(ctx context.Context, v *podvolumes.Volume, subPath string) error {
	if v.Kind == podvolumes.Local {
		return h.recheckLocal(ctx, v)
	}

	path := filepath.Join(v.HostPath, subPath)
	// Only a standalone node has records of its disks.
	if h.checkHostPath != nil {
		err := h.checkCurrent(ctx, v)
		partial, isPartial := errors.AsType[partialError](err)
		if isSpared := isPartial && subPath != "" && partial.Spares(path); err != nil && !isSpared {
			return err
		}
	}
	if err := setUpHostPath(v); err != nil {
		return err
	}

	switch {
	case !h.waitForDevices:
		return nil
	case h.isMissingSocket(path):
		return fmt.Errorf("the socket %s does not exist", path)
	case isMissingDevice(path):
		return fmt.Errorf("the device %s does not exist", path)
	default:
		return nil
	}
}

// isMissingSocket reports whether a path does not exist, and has the name of a socket or has been a socket.
func (h *Host) isMissingSocket(path string) bool {
	info, err := os.Stat(path)
	if err == nil && info.Mode().Type() == fs.ModeSocket {
		h.seenSockets.Store(path, true)
	}
	_, wasSeen := h.seenSockets.Load(path)
	return errors.Is(err, fs.ErrNotExist) && (wasSeen || pathclass.IsSocket(path))
}

// isMissingDevice reports whether a path does not exist, and has the name of a device.
func isMissingDevice(path string) bool {
	if pathclass.Of(path) != pathclass.Device {
		return false
	}
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// setUpHostPath checks the type of a hostPath, creating the path for the OrCreate types. It follows
// symlinks, since the path belongs to the host.
func setUpHostPath(v *podvolumes.Volume) error {
	want := v.HostPathType
	if want == v1.HostPathUnset {
		return nil
	}
	info, err := os.Stat(v.HostPath)
	if errors.Is(err, fs.ErrNotExist) {
		switch want {
		case v1.HostPathDirectoryOrCreate:
			return os.MkdirAll(v.HostPath, 0o755)
		case v1.HostPathFileOrCreate:
			f, err := os.OpenFile(v.HostPath, os.O_CREATE|os.O_RDONLY, 0o644)
			if err != nil {
				return err
			}
			return f.Close()
		default: // other types require the path to exist
		}
	}
	if err != nil {
		return reason.HostPathUnusable(string(want), err)
	}

	hasType, ok := typeChecks[want]
	switch {
	case !ok:
		return fmt.Errorf("%q is not a type of hostPath", want)
	case !hasType(info.Mode()):
		return reason.HostPathMismatch(v.HostPath, string(want), describeFileType(info.Mode()))
	}
	return nil
}

var typeChecks = map[v1.HostPathType]func(fs.FileMode) bool{
	v1.HostPathDirectoryOrCreate: fs.FileMode.IsDir,
	v1.HostPathDirectory:         fs.FileMode.IsDir,
	v1.HostPathFileOrCreate:      fs.FileMode.IsRegular,
	v1.HostPathFile:              fs.FileMode.IsRegular,
	v1.HostPathSocket:            func(m fs.FileMode) bool { return m.Type() == fs.ModeSocket },
	v1.HostPathCharDev:           func(m fs.FileMode) bool { return m.Type() == fs.ModeDevice|fs.ModeCharDevice },
	v1.HostPathBlockDev:          func(m fs.FileMode) bool { return m.Type() == fs.ModeDevice },
}

// describeFileType names the type of a file for messages.
func describeFileType(mode fs.FileMode) string {
	switch mode.Type() {
	case 0:
		return "file"
	case fs.ModeDir:
		return "directory"
	case fs.ModeSocket:
		return "socket"
	case fs.ModeNamedPipe:
		return "named pipe"
	case fs.ModeDevice:
		return "block device"
	case fs.ModeDevice | fs.ModeCharDevice:
		return "character device"
	default:
		return "special file"
	}
}
