package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/go-git/go-git/v5/plumbing/filemode"
	"github.com/go-git/go-git/v5/plumbing/object"
	"github.com/go-git/go-git/v5/plumbing/storer"
)

// The reasons for which a path is omitted.
const (
	omittedSubmodule = "it is a submodule, and submodules are not fetched"
	omittedLFS       = "it is stored in Git LFS, which is not fetched"
	omittedLink      = "it is a symlink that leaves the repository"
	omittedLoop      = "it is a symlink in a loop"
)

// lfsPointer begins the file that stands in for a file in Git LFS.
const lfsPointer = "version https://git-lfs.github.com/spec/"

// A checkout writes the tree of one commit to a directory.
type checkout struct {
	objects storer.EncodedObjectStorer
	root    *os.Root

	links   map[string]string // targets by path
	omitted map[string]string // reasons by path
}

// checkOut writes selected entries to the new directory dir, and returns the paths that it has omitted, each with
// the reason. No link in dir leads out of it.
func checkOut(objects storer.EncodedObjectStorer, entries map[string]object.TreeEntry, dir string) (map[string]string, error) {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer func() { _ = root.Close() }() // a directory has nothing to flush

	c := &checkout{objects: objects, root: root, links: map[string]string{}, omitted: map[string]string{}}
	for _, name := range slices.Sorted(maps.Keys(entries)) { // a directory precedes its entries
		if err := c.writeEntry(name, entries[name]); err != nil {
			return nil, describeWriteError(err)
		}
	}
	// The links come last, so that no file is written through a link.
	if err := c.writeLinks(); err != nil {
		return nil, describeWriteError(err)
	}
	return c.omitted, nil
}

// describeWriteError turns an error that a path of the commit has caused into a rejection, which blames
// the commit and not the host. It wraps any other error.
func describeWriteError(err error) error {
	if errors.Is(err, fs.ErrExist) || errors.Is(err, syscall.ENAMETOOLONG) {
		return rejectf("the commit has a path that is too long, or exists twice: %v", err)
	}
	return fmt.Errorf("write the files of the commit: %w", err)
}

func (c *checkout) writeEntry(name string, entry object.TreeEntry) error {
	if entry.Mode == filemode.Submodule {
		c.omitted[name] = omittedSubmodule
		return nil
	}
	if entry.Mode == filemode.Dir {
		return c.root.Mkdir(name, 0o700)
	}

	content, err := readBlob(c.objects, entry.Hash)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	case entry.Mode == filemode.Symlink:
		c.links[name] = string(content)
		return nil
	case bytes.HasPrefix(content, []byte(lfsPointer)):
		c.omitted[name] = omittedLFS
		return nil
	default:
		// The node only reads these files, so none is executable.
		return c.root.WriteFile(name, content, 0o600)
	}
}

// writeLinks creates the links, and then removes the links that lead out of the directory. A link's target
// alone does not show where it leads, because the path may pass through other links.
func (c *checkout) writeLinks() error {
	for name, target := range c.links {
		if target == "" || strings.ContainsRune(target, 0) {
			return rejectf("the symlink %q of the commit is invalid", name)
		}
		if err := c.root.Symlink(target, name); err != nil {
			return err
		}
	}

	var unsafe []string
	for name := range c.links {
		_, err := c.root.Stat(name)
		switch {
		case err == nil, errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ENOTDIR):
			continue
		case errors.Is(err, syscall.ELOOP):
			c.omitted[name] = omittedLoop
		default:
			c.omitted[name] = omittedLink
		}
		unsafe = append(unsafe, name)
	}
	for _, name := range unsafe {
		if err := c.root.Remove(name); err != nil {
			return err
		}
	}
	return nil
}
