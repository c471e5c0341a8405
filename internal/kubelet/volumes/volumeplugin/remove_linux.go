package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// maxOpenDirs limits the open directories during one removal. A pod can nest directories far deeper
// than the open file limit.
const maxOpenDirs = 100

// removeTree removes a file or a directory tree without following symlinks. A mount point is left
// untouched and is an error. A missing path is not an error. If ctx is done, the remaining files are
// left for the next attempt.
func removeTree(ctx context.Context, path string) error {
	parent, err := openAt(unix.AT_FDCWD, filepath.Dir(path), unix.O_PATH|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer closeFD(parent)
	name := filepath.Base(path)

	// Each round moves the directories that are nested too deeply to the top, for the next round.
	for {
		r := remover{top: -1}
		if err := r.remove(ctx, parent, name, path, 0); err != nil {
			return err
		}
		if !r.moved {
			return nil
		}
	}
}

// remover is one round over a tree. It works through descriptors, so a pod cannot redirect it by
// swapping a directory for a symlink.
type remover struct {
	top   int // descriptor of the tree's root; -1 until it is open
	next  int // suffix for the next directory moved to the root
	moved bool
}

// remove removes name from the directory open as parent.
func (r *remover) remove(ctx context.Context, parent int, name, path string, depth int) error {
	podvolumes.ReportProgress(ctx)
	err := unlinkAt(parent, name, 0)
	switch {
	case err == nil, errors.Is(err, unix.ENOENT):
		return nil
	case errors.Is(err, unix.EBUSY):
		return stillMountedError(path)
	case !errors.Is(err, unix.EISDIR) && !errors.Is(err, unix.EPERM):
		return &fs.PathError{Op: "remove", Path: path, Err: err}
	}

	if depth >= maxOpenDirs {
		return r.flatten(parent, name, path)
	}
	// RESOLVE_NO_XDEV makes the open fail on any mount point, including a bind mount from the same
	// filesystem.
	fd, err := openAt(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, unix.RESOLVE_NO_XDEV|unix.RESOLVE_NO_SYMLINKS|unix.RESOLVE_BENEATH)
	switch {
	case errors.Is(err, unix.EXDEV):
		return stillMountedError(path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, unix.ENOTDIR), errors.Is(err, unix.ELOOP):
		// The file is not a directory, so the unlink above must have failed with EPERM.
		return immutableError(path)
	case err != nil:
		return err
	}
	defer closeFD(fd)
	if depth == 0 {
		r.top = fd
	}

	err = eachName(ctx, fd, path, func(name string) error {
		return r.remove(ctx, fd, name, filepath.Join(path, name), depth+1)
	})
	if err != nil {
		return err
	}
	if r.moved && depth == 0 {
		return nil // not empty yet; another round follows
	}

	err = unlinkAt(parent, name, unix.AT_REMOVEDIR)
	if errors.Is(err, unix.EPERM) {
		return immutableError(path)
	}
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return &fs.PathError{Op: "remove", Path: path, Err: err}
	}
	return nil
}

// flatten moves a deeply nested directory to the tree's root, for the next round.
func (r *remover) flatten(parent int, name, path string) error {
	for range 1000 { // the pod may have used some of these names
		err := unix.Renameat2(parent, name, r.top, fmt.Sprintf(".deep-%d", r.next), unix.RENAME_NOREPLACE)
		r.next++
		switch {
		case err == nil:
			r.moved = true
			return nil
		case errors.Is(err, unix.EBUSY):
			return stillMountedError(path)
		case errors.Is(err, unix.EPERM):
			return immutableError(path)
		case !errors.Is(err, unix.EEXIST):
			return &fs.PathError{Op: "move", Path: path, Err: err}
		}
	}
	return &fs.PathError{Op: "move", Path: path, Err: unix.EEXIST}
}

// immutableError returns the error for a file that even root cannot remove.
func immutableError(path string) error {
	return fmt.Errorf("%s cannot be removed because it or its directory is immutable or append-only: clear the flag with chattr -i -a: %w", path, fs.ErrPermission)
}

// stillMountedError returns the error for a mount point. It matches EBUSY.
func stillMountedError(path string) error { return &mountedError{path} }

type mountedError struct{ path string }

func (e *mountedError) Error() string {
	return fmt.Sprintf("something is still mounted on %s: unmount it so that the directory can be removed", e.path)
}

func (e *mountedError) Is(target error) bool { return target == unix.EBUSY }
