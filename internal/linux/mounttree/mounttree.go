// Package mounttree removes directories that may contain mount points, without ever deleting
// mounted content.
//
// It reads the mount table and changes only mounts and files below the given directory. Calls
// for different directories may be concurrent.
package mounttree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// Remove unmounts everything below dir and then deletes dir. It deletes nothing while any mount
// remains, because the mounted content belongs to another directory. If dir is itself a mount
// point, such as a user's dedicated disk, it is emptied and left in place.
func Remove(dir string) error {
	resolved, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := Unmount(resolved); err != nil {
		return err
	}

	entries, err := os.ReadDir(resolved)
	errs := []error{err}
	for _, e := range entries {
		errs = append(errs, filetree.Remove(filepath.Join(resolved, e.Name())))
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, unix.EBUSY) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// Unmount unmounts everything below dir. It repeats, because an unmount can uncover shadowed
// mounts.
func Unmount(dir string) error {
	const rounds = 5
	var errs []error
	for range rounds {
		points, err := mountsBelow(dir)
		if err != nil || len(points) == 0 {
			return err
		}
		errs = nil
		for _, point := range slices.Backward(points) {
			errs = append(errs, unmountPoint(point))
		}
	}
	return fmt.Errorf("cannot delete %s: mounts remain below it: %w", dir, errors.Join(errs...))
}

func unmountPoint(point string) error {
	err := unix.Unmount(point, unix.UMOUNT_NOFOLLOW)
	if errors.Is(err, unix.EBUSY) {
		// A process that Holdfast must not kill has a file open there. Detach the mount; the kernel
		// frees it when the file is closed.
		err = unix.Unmount(point, unix.UMOUNT_NOFOLLOW|unix.MNT_DETACH)
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", point, err)
	}
	return nil
}

// mountsBelow returns the mount points strictly below dir, in the order of the mount table, where a
// mount follows the one that it is mounted on.
func mountsBelow(dir string) ([]string, error) {
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return nil, fmt.Errorf("list mounts below %s: %w", dir, err)
	}
	return pointsBelow(mounts, dir), nil
}

func pointsBelow(mounts []*mountinfo.Info, dir string) []string {
	var points []string
	for _, m := range mounts {
		if fspath.Below(m.Mountpoint, dir) {
			points = append(points, m.Mountpoint)
		}
	}
	return points
}
