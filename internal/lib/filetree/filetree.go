// Package filetree removes directory trees without following a link or crossing a mount.
//
// os.RemoveAll descends into whatever is mounted inside a tree, which may be a claim's data or a
// disk of the host. Holdfast therefore removes every tree with this package. It also handles what
// a pod can leave behind: trees deeper than the limit on open files, immutable and append-only
// files, and read-only btrfs snapshots.
//
// A removal needs no free space, does not sync, and stops at its first error. Calls may be
// concurrent.
package filetree

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrMounted is matched by the error of a removal that stopped at a mount point. Nothing in that
// mount has been deleted.
var ErrMounted = errors.New("something is mounted there")

// Remove deletes path and everything below it. A missing path is not an error. If path is a
// symbolic link, only the link is deleted. The error matches [ErrMounted] if path or anything below
// it is a mount point.
func Remove(path string) error {
	if path == "" {
		return nil
	}
	if err := remove(path); err != nil {
		return &fs.PathError{Op: "remove", Path: path, Err: err}
	}
	return nil
}

func remove(path string) error {
	// The path is not cleaned, because "link/.." may be another directory than ".".
	parentPath, name := filepath.Split(strings.TrimRight(path, "/"))
	if name == "" || name == "." || name == ".." {
		return unix.EINVAL
	}
	parent, err := os.OpenFile(parentPath+".", unix.O_PATH|unix.O_DIRECTORY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	defer parent.Close()

	// A read-only filesystem would reject even the removal of a name that does not exist.
	var stat unix.Statx_t
	err = unix.Statx(int(parent.Fd()), name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT|unix.AT_STATX_DONT_SYNC, 0, &stat)
	if errors.Is(err, unix.ENOENT) {
		return nil
	}

	r, err := newRemover(parent)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.remove(parent, name); err != nil {
		return err
	}
	if len(r.levels) == 0 {
		return nil // The name was a file or an empty directory.
	}

	for len(r.levels) > 0 {
		if err := r.step(); err != nil {
			return err
		}
	}
	return r.unlink(parent, name, unix.AT_REMOVEDIR)
}

// RemoveContents deletes everything in an open directory, which may itself be a mount point. The
// error matches [ErrMounted] if there is a mount point below dir. progress may be nil. It is called
// often, with the number of files and directories that have been removed so far.
func RemoveContents(ctx context.Context, dir *os.File, progress func(removed int64)) error {
	r, err := newRemover(dir)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.descend(dir, "."); err != nil {
		return err
	}

	for len(r.levels) > 0 {
		if err := context.Cause(ctx); err != nil {
			return err
		}
		if progress != nil {
			progress(r.removed)
		}
		if err := r.step(); err != nil {
			return err
		}
	}
	Unprotect(dir)
	return nil
}
