package volumeplugin

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// If the host mounts a disk on a directory that is bind mounted for a pod, the kernel stacks a copy of that mount
// on the bind mount. An unmount of the copy would unmount the host's disk. The bind mount is covered, so it cannot
// be made private first.

// unbind is [unmount] for a bind mount of a host directory. The host retains what it has mounted on that directory.
func unbind(path string) error {
	switch stacked, err := isStacked(path); {
	case err != nil:
		return err
	case stacked:
		return replaceMountPoint(path)
	default:
		return unmount(path)
	}
}

// isStacked reports whether a mount on path is mounted on another one there.
func isStacked(path string) (bool, error) {
	mounts, err := mounttable.Read(func(m *mountinfo.Info) (skip, stop bool) { return m.Mountpoint != path, false })
	return slices.ContainsFunc(mounts, func(upper *mountinfo.Info) bool {
		return slices.ContainsFunc(mounts, func(lower *mountinfo.Info) bool { return upper.Parent == lower.ID })
	}), err
}

// replaceMountPoint lazily unmounts all mounts on path, without propagation, by removing the empty file or directory
// that they cover. It creates that again, because a restarted kubelet finds a volume by its mount point.
func replaceMountPoint(path string) error {
	parent, err := openAt(unix.AT_FDCWD, filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer closeFD(parent)

	isDir := true
	err = unlinkMounted(parent, filepath.Base(path), unix.AT_REMOVEDIR)
	if errors.Is(err, unix.ENOTDIR) {
		isDir = false
		err = unlinkMounted(parent, filepath.Base(path), 0)
	}
	if err != nil {
		return fmt.Errorf("replace the mount point %s: %w", path, err)
	}
	return makeTarget(path, isDir)
}
