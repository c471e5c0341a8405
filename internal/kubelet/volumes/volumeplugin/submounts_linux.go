package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A privileged pod can create mounts in its volume. With Bidirectional propagation they appear on the host and
// outlive the pod, as do other volumes that the runtime mounted inside the volume. For a disk-backed volume,
// upstream deletes the content of such mounts and then retries removing their mount points forever. For other
// volumes, upstream's unmount fails.

// retryAfterDetach calls do. If that fails with EBUSY, it detaches the mounts below dir, a
// terminated pod's volume, and calls do again. The content of those mounts is not touched.
func (h *Host) retryAfterDetach(ctx context.Context, dir string, do func() error) error {
	err := do()
	if !errors.Is(err, unix.EBUSY) {
		return err
	}
	count, detachErr := detachBelow(ctx, dir)
	if count > 0 {
		h.log.Info("detached mounts that a pod left in its volume", "path", dir, "count", count)
	}
	if count == 0 || detachErr != nil {
		return errors.Join(err, detachErr)
	}
	return do()
}

// detachBelow lazily unmounts everything below dir and returns the number of mounts that it detached directly.
// Processes that use such a mount can continue to use it.
//
// The unmount must not reach outside the volume. Each mount point is opened relative to dir without
// following symlinks, which another pod sharing the volume could create. Each mount is also made
// private first, because a bind mount of a host directory would propagate the unmount to that
// directory.
func detachBelow(ctx context.Context, dir string) (detached int, err error) {
	// Without submounts dir is not opened, because it may be a file, or on a server that hangs.
	points, err := mountPoints()
	if err != nil || len(topsBelow(points, dir)) == 0 {
		return 0, err
	}
	fd, err := openAt(unix.AT_FDCWD, dir, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return 0, err
	}
	file := os.NewFile(uintptr(fd), dir)
	defer file.Close()

	tops, err := mountsIn(file)
	if err != nil || len(tops) == 0 {
		return 0, err
	}
	if slices.Contains(points, dir) {
		if err := makePrivate(fd, dir); err != nil {
			return 0, err
		}
	}

	for len(tops) > 0 { // each round may uncover mounts that were hidden under others
		for _, point := range tops {
			if err := ctx.Err(); err != nil {
				return detached, context.Cause(ctx)
			}
			if err := detachIn(fd, dir, point); err != nil {
				return detached, err
			}
			detached++
		}
		tops, err = mountsIn(file)
		if err != nil {
			return detached, err
		}
	}
	return detached, nil
}

// mountsIn returns the outermost mount points below an open directory. It omits the copies that a bind mount of the
// root directory covers, which have the same paths.
func mountsIn(dir *os.File) ([]string, error) {
	id, err := filetree.MountID(dir)
	if err != nil {
		return nil, err
	}
	infos, err := mounttable.Read(nil)
	if err != nil {
		return nil, err
	}
	var points []string
	for _, info := range infos {
		if uint64(info.Parent) == id {
			points = append(points, info.Mountpoint)
		}
	}
	return topsBelow(points, dir.Name()), nil
}

// topsBelow returns the distinct, outermost mount points strictly below dir.
func topsBelow(points []string, dir string) []string {
	var tops []string
	for _, point := range slices.Sorted(slices.Values(points)) {
		if !fspath.Below(point, dir) {
			continue
		}
		covered := slices.ContainsFunc(tops, func(top string) bool { return fspath.Within(point, top) })
		if !covered {
			tops = append(tops, point)
		}
	}
	return tops
}

// detachIn lazily unmounts point and its submounts. point is below dir, which is open as fd.
func detachIn(fd int, dir, point string) error {
	name, err := filepath.Rel(dir, point)
	if err != nil {
		return err
	}
	top, err := openAt(fd, name, unix.O_PATH|unix.O_NOFOLLOW, unix.RESOLVE_BENEATH|unix.RESOLVE_NO_SYMLINKS)
	if err != nil {
		return err
	}
	defer closeFD(top)
	if err := makePrivate(top, point); err != nil {
		return err
	}
	// Unmount through the descriptor, which refers to exactly this mount.
	if err := unix.Unmount(byFD(top), unix.MNT_DETACH); err != nil {
		return fmt.Errorf("detach %s: %w", point, err)
	}
	return nil
}

// makePrivate disables propagation for the mount open as fd and its submounts.
func makePrivate(fd int, path string) error {
	if err := unix.Mount("", byFD(fd), "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("make the mount on %s private: %w", path, err)
	}
	return nil
}
