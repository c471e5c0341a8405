// Package fstrash retains replaced data where it cannot be renamed into the trash of a pool: on another
// filesystem, or inside a quota. Backups and restores pass over the data in the trash.
//
// A pod may be able to write to the directory above the trash, so the trash is never reached through a symlink.
package fstrash

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// erasingSuffix ends the name of data that may be incomplete.
const erasingSuffix = ".erasing"

// Name is the name of the directory with the entries of a trash.
const Name = treetar.TrashName

// A Trash is the directory that contains [Name].
type Trash string

// Path returns the directory of the data with that name.
func (t Trash) Path(name string) string { return filepath.Join(t.Dir(), name) }

// Dir returns the directory with all data of the trash.
func (t Trash) Dir() string { return filepath.Join(string(t), treetar.TrashName) }

// with calls use with a path of the trash that no other process can redirect.
func (t Trash) with(use func(dir string) error) error {
	f, err := os.OpenFile(t.Dir(), os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return use(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
}

// Has reports whether the trash has all of the data with that name.
func (t Trash) Has(name string) bool {
	return t.with(func(dir string) error {
		info, err := os.Lstat(filepath.Join(dir, name))
		if err == nil && !info.IsDir() {
			return unix.ENOTDIR
		}
		return err
	}) == nil
}

// PathsOf returns where the trash has any data with those names, complete or not, relative to t. If the trash has
// nothing else, the result is its own directory. Anything else may be the data of a pod that has created the directory.
func (t Trash) PathsOf(names []string) (paths []string) {
	if len(names) == 0 {
		return nil
	}
	_ = t.with(func(dir string) error { // Without a trash, there are no paths.
		for _, name := range names {
			for _, name := range []string{name, name + erasingSuffix} {
				if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
					paths = append(paths, filepath.Join(treetar.TrashName, name))
				}
			}
		}
		if len(paths) > 0 && !hasMoreEntries(dir, len(paths)) {
			paths = []string{treetar.TrashName}
		}
		return nil
	})
	return paths
}

// hasMoreEntries reports whether a directory may have more than n entries.
func hasMoreEntries(dir string, n int) bool {
	f, err := os.Open(dir)
	if err != nil {
		return true
	}
	defer f.Close()
	names, err := f.Readdirnames(n + 1)
	return err != nil || len(names) > n
}

// Put durably moves the directory from into the trash.
func (t Trash) Put(from, name string) error {
	// A file or a link of a pod must not keep a swap from completing.
	if info, err := os.Lstat(t.Dir()); err == nil && !info.IsDir() {
		if err := os.Rename(t.Dir(), filepath.Join(string(t), treetar.ConflictName())); err != nil {
			return err
		}
	}
	if err := os.Mkdir(t.Dir(), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	defer t.Tidy()
	if err := atomicfile.SyncDir(string(t)); err != nil {
		return err
	}
	return t.with(func(dir string) error {
		if err := os.Rename(from, filepath.Join(dir, name)); err != nil {
			return err
		}
		return atomicfile.SyncDir(dir)
	})
}

// Erase deletes the data with that name, or what an interrupted call has left of it. The error matches
// [fs.ErrNotExist] if there is neither.
func (t Trash) Erase(name string) error {
	return t.with(func(dir string) error {
		// The data first loses its name, so that no undo brings a part of it back.
		erasing := filepath.Join(dir, name+erasingSuffix)
		if _, err := os.Lstat(erasing); err != nil {
			if err := os.Rename(filepath.Join(dir, name), erasing); err != nil {
				return err
			}
		}
		if err := atomicfile.SyncDir(dir); err != nil {
			return err
		}
		defer t.Tidy()
		return filetree.Remove(erasing)
	})
}

// Tidy removes the trash if it is empty.
func (t Trash) Tidy() { _ = unix.Rmdir(t.Dir()) }
