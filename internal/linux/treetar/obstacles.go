package treetar

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Three rules keep the content of either tree from stopping a swap halfway:
//
//   - An obstacle that can be seen beforehand rejects the swap before it is committed.
//   - If the old content cannot be moved out nevertheless, the swap is rolled back.
//   - If two files need the same name, one of them is set aside with the old content.

// ConflictName returns an unused name for a file that is in the way of another.
func ConflictName() string { return "holdfast-conflict-" + rand.Text() }

// Occupies reports whether dir has anything at a relative path, or a file or symlink in place of one of its parents.
func Occupies(dir, relative string) bool {
	for name := range strings.SplitSeq(relative, "/") {
		dir = filepath.Join(dir, name)
		if info, err := os.Lstat(dir); err != nil || !info.IsDir() {
			return err == nil
		}
	}
	return true
}

// Check returns an error if Commit would reject the swap.
func (s *Stage) Check() error { return s.CheckFrom(s.Dir()) }

// CheckFrom returns an error if CommitFrom would reject the swap.
func (s *Stage) CheckFrom(dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // nothing is written

	if err := (Tree{Dir: s.dir, Only: s.only}).CheckParents(); err != nil {
		return err
	}
	for _, foreign := range s.foreign {
		for parent := path.Dir(foreign); parent != "."; parent = path.Dir(parent) {
			if info, err := root.Lstat(parent); err == nil && !info.IsDir() && s.only.covers(parent) {
				return fmt.Errorf("the new data has a file or symlink at %s, where a directory must lead to %s: move or unmount %[2]s", parent, foreign)
			}
		}
	}
	return errors.Join(s.checkMovable("."), mover{root: root, foreign: s.foreign, only: s.only}.checkMovable("."))
}

// checkMovable returns an error if a file that a swap renames in dir has an attribute that forbids that.
func (m mover) checkMovable(dir string) error {
	ancestors := m.ancestorsIn(dir)
	return inDir(m.root, dir, func(f *os.File) (err error) {
		names := m.only.namesIn(dir)
		if m.only.covers(dir) {
			if names, err = f.Readdirnames(0); err != nil {
				return err
			}
		}
		for _, name := range append(names, ".") {
			child := path.Join(dir, name)
			switch {
			case m.isForeign(child):
			case isProtected(f, name):
				return fmt.Errorf(`%s is immutable or append-only: clear that attribute with "chattr -ia"`, filepath.Join(shownPath(m.root.Name()), child))
			case slices.Contains(ancestors, name) && m.isDir(child):
				if err := m.checkMovable(child); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// isProtected reports whether a file is known to be immutable or append-only.
func isProtected(dir *os.File, name string) bool {
	var stat unix.Statx_t
	err := unix.Statx(int(dir.Fd()), name, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, 0, &stat)
	return err == nil && stat.Attributes&(unix.STATX_ATTR_IMMUTABLE|unix.STATX_ATTR_APPEND) != 0
}

// rollBack reverses a swap that has moved none of the new content. If origin is not empty, the new content is
// returned there. After a crash, Recover completes the swap unless all old content is in place again.
func (s *Stage) rollBack(origin string) error {
	if err := s.moveBack("."); err != nil {
		return err
	}
	if origin != "" {
		if err := os.Rename(s.Dir(), origin); err != nil {
			return err
		}
	}
	if err := s.root.Remove(s.inStage(oldDir)); err != nil {
		return err
	}
	if err := s.lock.Sync(); err != nil {
		return err
	}
	return s.removeStage()
}

// moveBack durably returns the old content of dir to the tree.
func (m mover) moveBack(dir string) error {
	return inDir(m.root, m.inStage(oldDir, dir), func(f *os.File) error {
		names, err := f.Readdirnames(0)
		if err != nil {
			return err
		}
		for _, name := range names {
			from, to := m.inStage(oldDir, dir, name), path.Join(dir, name)
			if m.isDir(from) && m.isDir(to) {
				err = errors.Join(m.moveBack(to), m.root.Remove(from))
			} else {
				err = m.root.Rename(from, to)
			}
			if err != nil {
				return err
			}
		}
		return inDir(m.root, dir, (*os.File).Sync)
	})
}

// move renames a file whose path in the tree is inTree. The destination exists if the tree has changed since the
// swap was committed. The file in the tree is then set aside, unless it is an ancestor.
func (m mover) move(from, to, inTree string) error {
	if exists(m.root, to) {
		isAncestor := m.isDir(to) && slices.Contains(m.ancestorsIn(path.Dir(inTree)), path.Base(inTree))
		if from == inTree || isAncestor {
			return m.setAside(from)
		}
		if err := m.setAside(to); err != nil {
			return err
		}
	}
	return m.root.Rename(from, to)
}

// ensureDir creates a directory if it is missing, and sets aside any other file of that name.
func (m mover) ensureDir(name string) error {
	if m.isDir(name) {
		return nil
	}
	if exists(m.root, name) {
		if err := m.setAside(name); err != nil {
			return err
		}
	}
	return m.root.Mkdir(name, 0o700)
}

// setAside moves a file to the old content, under an unused name.
func (m mover) setAside(name string) error {
	return m.root.Rename(name, m.inStage(oldDir, ConflictName()))
}

// removeCompleted removes the stage of a completed swap. If that has protected files, it is moved to the tree's
// trash, so that the swap does not appear to be unfinished.
func (s *Stage) removeCompleted() error {
	err := s.removeStage()
	if !errors.Is(err, fs.ErrPermission) {
		return err
	}
	rest := path.Join(TrashName, "undeletable-"+rand.Text())
	if s.root.MkdirAll(TrashName, 0o700) != nil || s.root.Rename(s.stage, rest) != nil {
		return err
	}
	return fmt.Errorf("the new data is in place, but some former files cannot be erased: %w: remove %s", err, filepath.Join(shownPath(s.dir), rest))
}

// shownPath returns a path of dir for a message. dir may lead through a descriptor, which only this process has.
func shownPath(dir string) string {
	resolved, _ := filepath.EvalSymlinks(dir) // After a failure, Stat fails too.
	found, errFound := os.Stat(resolved)
	opened, errOpened := os.Stat(dir)
	if errFound != nil || errOpened != nil || !os.SameFile(found, opened) {
		return dir // Its mount is attached nowhere.
	}
	return resolved
}
