package volumeplugin

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/linux/osthread"
)

// If the root directory is a bind mount of a shared mount, the kernel copies each mount below it to the source of
// the bind mount. An unmount normally reaches those copies too, but [detachBelow] must not let it propagate. The
// copies then remain and keep their mount points busy. They cannot be unmounted by path, because the bind mount
// may cover them.

// removeEmpty removes an empty directory that was a mount point. A missing directory is not an error.
func removeEmpty(dir string) error {
	parent, err := openAt(unix.AT_FDCWD, filepath.Dir(dir), unix.O_PATH|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer closeFD(parent)

	err = unlinkAt(parent, filepath.Base(dir), unix.AT_REMOVEDIR)
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "remove", Path: dir, Err: err}
	}
	return nil
}

// unlinkAt is unlinkat(2), except that it also removes a file that is a mount point only at another path. The mounts
// on that file are detached, and their content is not touched.
func unlinkAt(parent int, name string, flags int) error {
	err := unix.Unlinkat(parent, name, flags)
	if !errors.Is(err, unix.EBUSY) {
		return err
	}
	if isMount, probeErr := mountedAt(parent, name); isMount || probeErr != nil {
		return err
	}
	return unlinkMounted(parent, name, flags)
}

// unlinkMounted is unlinkat(2) for a file that is a mount point. It detaches all mounts on the file, and no others.
func unlinkMounted(parent int, name string, flags int) error {
	points, err := mountPoints()
	if err != nil {
		return err
	}
	// The kernel protects only the mount points of the caller's namespace. In all other namespaces it detaches the
	// mounts on a removed file, and does not propagate that.
	err = osthread.RunUnshared(0, func() error {
		for _, point := range slices.Sorted(slices.Values(points)) { // a mount precedes those that it covers
			if point != "/" {
				_ = detach(point) // most have been detached with their parent
			}
		}
		return unix.Unlinkat(parent, name, flags)
	})
	if err != nil {
		return fmt.Errorf("detach the mounts on it: %w", err)
	}
	return nil
}
