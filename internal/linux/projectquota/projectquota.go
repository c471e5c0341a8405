// Package projectquota measures and limits directories with the project quotas of ext4 and xfs.
//
// A directory is assigned its own project ID, which everything created in it inherits. The
// filesystem then tracks the project's bytes and inodes, so reading them takes microseconds
// regardless of the content. With a limit, statfs(2), and therefore df in a pod, reports the limit
// as the filesystem's size.
//
// The kernel lets a file's owner move the file to another project, except in a user namespace.
// Owners can thus falsify a directory's usage, and a limit reveals to them through statfs(2) which
// IDs are in use. Set a limit only where the owners cannot change projects.
//
// The project ID is stored only in the directory's inode: there is no state file to lose, and
// /etc/projects is not touched. IDs start at First so that they do not collide with an
// administrator's.
//
// All functions require root and are safe for concurrent use.
package projectquota

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
)

// Assign chooses project IDs in [First, End). Administrators and tools count from 1.
const (
	First = 1 << 30
	End   = 1 << 31
)

// ErrNone is returned when the filesystem has no project quota, or the directory has no project of
// its own.
var ErrNone = errors.New("no project quota")

// ErrNotEmpty is returned by Assign for a non-empty directory, whose existing files would not be
// counted.
var ErrNotEmpty = errors.New("directory is not empty")

// ErrForeign is returned by Assign for a directory in a project that Holdfast does not manage. Its
// files must continue to count toward that project.
var ErrForeign = errors.New("directory is in a project that Holdfast does not manage")

// Usage is the usage of a directory's project.
type Usage struct {
	Project uint32
	Bytes   uint64 // allocated blocks, including deleted files that are still open
	Inodes  uint64
	Limit   uint64 // in bytes, as statfs reports it; 0 means unlimited
}

// A Limit bounds the size of a directory. The zero value is unlimited.
type Limit struct {
	Bytes uint64 // the size that statfs(2) reports; rounded up to KiB
	// Slack is how many bytes beyond Bytes can be written before writes fail. Usage above Bytes is
	// subject to the filesystem's grace period, usually a week.
	Slack uint64
}

// IsManaged reports whether a project ID is in the range that Assign uses.
func IsManaged(project uint32) bool { return project >= First && project < End }

// Read returns the usage of a directory. The error is ErrNone if the filesystem has no project
// quota or the parent is in the same project, and fs.ErrNotExist if dir does not exist. An
// unmanaged project may span other directories too; see IsManaged.
func Read(dir string) (Usage, error) {
	d, err := open(dir)
	if err != nil {
		return Usage{}, wrap("read", dir, err)
	}
	defer d.close()
	used, err := d.read()
	return used, wrap("read", dir, err)
}

// Assign gives an empty directory its own project and sets the limit. A directory that already has
// a managed project retains it and gets the new limit. The error is ErrNone if the filesystem has
// no project quota. On error nothing is changed.
func Assign(dir string, limit Limit) (Usage, error) {
	d, err := open(dir)
	if err != nil {
		return Usage{}, wrap("assign", dir, err)
	}
	defer d.close()
	used, err := d.assign(limit)
	return used, wrap("assign", dir, err)
}

// Free removes a directory from its managed project and clears the limit, so that the ID can be
// reused. The caller should delete the content next, since it still counts toward that ID. Free
// returns nil if there is nothing to free.
func Free(dir string) error {
	d, err := open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return wrap("free", dir, err)
	}
	defer d.close()
	err = d.free()
	if errors.Is(err, ErrNone) {
		return nil
	}
	return wrap("free", dir, err)
}

func wrap(op, dir string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s project quota of %s: %w", op, dir, err)
}

func (d directory) read() (Usage, error) {
	project, _, err := d.project()
	if err != nil {
		return Usage{}, err
	}
	if project == 0 {
		return Usage{}, ErrNone
	}
	parent, err := d.parent()
	if err != nil {
		return Usage{}, err
	}
	defer parent.close()
	if parentProject, _, err := parent.project(); err == nil && parentProject == project {
		return Usage{}, ErrNone
	}
	return d.usage(project)
}

// attempts is how many random IDs Assign tries. Among a billion, repeated collisions are
// improbable.
const attempts = 16

func (d directory) assign(limit Limit) (Usage, error) {
	current, flags, err := d.project()
	if err != nil {
		return Usage{}, err
	}
	if IsManaged(current) && flags&inherit != 0 {
		if err := d.setLimit(current, limit); err != nil {
			return Usage{}, err
		}
		return d.usage(current)
	}
	if current != 0 && !IsManaged(current) {
		return Usage{}, ErrForeign
	}

	if _, err := d.usage(First); err != nil { // check for support before changing anything
		return Usage{}, err
	}
	empty, err := d.isEmpty()
	if err != nil {
		return Usage{}, err
	}
	if !empty {
		return Usage{}, ErrNotEmpty
	}

	for range attempts {
		project := First + rand.Uint32N(End-First)
		before, err := d.usage(project)
		if err != nil {
			return Usage{}, err
		}
		if before.Inodes > 0 || before.Bytes > 0 || before.Limit > 0 {
			continue // in use
		}
		if err := d.setProject(project, flags|inherit); err != nil {
			return Usage{}, err
		}
		used, err := d.usage(project)
		if err == nil && used.Inodes > 1 {
			continue // a concurrent Assign chose the same ID, and retries too
		}
		if err == nil && limit.Bytes > 0 {
			if err = d.setLimit(project, limit); err == nil {
				used, err = d.usage(project)
			}
		}
		if err != nil {
			return Usage{}, errors.Join(err, d.setProject(current, flags))
		}
		return used, nil
	}
	return Usage{}, errors.Join(errors.New("no free project ID found"), d.setProject(current, flags))
}

func (d directory) free() error {
	project, flags, err := d.project()
	if err != nil {
		return err
	}
	if !IsManaged(project) {
		return nil
	}
	// The directory leaves the project last. After a failure, the next attempt needs the directory's
	// project ID to find the limit.
	if err := d.setLimit(project, Limit{}); err != nil {
		return err
	}
	return d.setProject(0, flags&^inherit)
}
