package treetar

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// The content of a directory is replaced from a stage inside it, because the directory may be a
// mount point, a subvolume or the top of a quota. The names in the stage record the progress:
//
//	new             the new content is being written; the old is untouched
//	new, old        the old content is being moved to old
//	incoming, old   the new content is being moved into place
const (
	stageDir    = ".holdfast-import"
	newDir      = stageDir + "/new"
	oldDir      = stageDir + "/old"
	incomingDir = stageDir + "/incoming"

	lostAndFound = "lost+found" // every ext4 has one
)

// IsEmpty reports whether dir holds no data. What a filesystem or an abandoned stage put there does
// not count.
func IsEmpty(dir string) (empty bool, err error) {
	err = inRoot(dir, func(root *os.Root) error {
		names, err := firstNames(root, ".")
		empty = len(names) == 0 && !exists(root, oldDir)
		return err
	})
	return empty, err
}

// Stage returns an empty directory for the new content of dir, which must be unused. Commit or
// Discard follows.
func Stage(dir string) (string, error) {
	err := inRoot(dir, func(root *os.Root) error {
		if exists(root, oldDir) {
			if err := commit(root); err != nil {
				return fmt.Errorf("complete an interrupted import: %w", err)
			}
		}
		attributes, err := attributesAt(root, ".")
		if err != nil {
			return err
		}
		if err := root.RemoveAll(stageDir); err != nil {
			return err
		}
		if err := root.MkdirAll(newDir, 0o700); err != nil {
			return err
		}
		return setAttributesAt(root, newDir, attributes)
	})
	return filepath.Join(dir, newDir), err
}

// Discard removes the stage of dir.
func Discard(dir string) error {
	return inRoot(dir, func(root *os.Root) error { return root.RemoveAll(stageDir) })
}

// Commit replaces the content of dir by that of its stage, and deletes the old content. It can be
// repeated after a crash, and does nothing without a stage.
func Commit(dir string) error { return inRoot(dir, commit) }

func commit(root *os.Root) error {
	if exists(root, newDir) {
		if err := root.MkdirAll(oldDir, 0o700); err != nil {
			return err
		}
		if err := moveAll(root, ".", oldDir); err != nil {
			return err
		}
		if err := root.Rename(newDir, incomingDir); err != nil {
			return err
		}
	}
	if exists(root, incomingDir) {
		attributes, err := attributesAt(root, incomingDir)
		if err != nil {
			return err
		}
		if err := moveAll(root, incomingDir, "."); err != nil {
			return err
		}
		// Last, because removing the stage changes the directory's time.
		if err := errors.Join(setAttributesAt(root, ".", attributes), root.RemoveAll(stageDir)); err != nil {
			return err
		}
		return root.Chtimes(".", attributes.AccessTime, attributes.ModTime)
	}
	return root.RemoveAll(stageDir)
}

// moveAll durably moves the content of one directory to another.
func moveAll(root *os.Root, from, to string) error {
	for {
		names, err := firstNames(root, from)
		if err != nil {
			return err
		}
		if len(names) == 0 {
			return inDir(root, ".", (*os.File).Sync)
		}
		for _, name := range names {
			if path.Join(to, name) == lostAndFound {
				_ = root.Remove(lostAndFound) // the rename reports one that is not empty
			}
			if err := root.Rename(path.Join(from, name), path.Join(to, name)); err != nil {
				return err
			}
		}
	}
}

// firstNames returns some names in dir, and none only if it holds no data.
func firstNames(root *os.Root, dir string) (names []string, _ error) {
	err := inDir(root, dir, func(f *os.File) error {
		all, err := f.Readdirnames(dirBatch)
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		for _, name := range all {
			if dir != "." || name != stageDir && !isEmptyLostAndFound(root, name) {
				names = append(names, name)
			}
		}
		return nil
	})
	return names, err
}

func isEmptyLostAndFound(root *os.Root, name string) bool {
	if name != lostAndFound {
		return false
	}
	if info, err := root.Lstat(name); err != nil || !info.IsDir() {
		return false
	}
	names, err := firstNames(root, name)
	return err == nil && len(names) == 0
}

func attributesAt(root *os.Root, dir string) (h *tar.Header, err error) {
	err = inDir(root, dir, func(f *os.File) error {
		h, err = attributesOf(f)
		return err
	})
	return h, err
}

func setAttributesAt(root *os.Root, dir string, h *tar.Header) error {
	return inDir(root, dir, func(f *os.File) error {
		n := node{f, "."}
		if err := n.removeACLs(); err != nil {
			return err
		}
		return n.setAttributes(h)
	})
}

func exists(root *os.Root, name string) bool {
	_, err := root.Lstat(name)
	return err == nil
}

func inRoot(dir string, use func(*os.Root) error) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	if err := errors.Join(use(root), root.Close()); err != nil {
		return fmt.Errorf("%s: %w", dir, err)
	}
	return nil
}

func inDir(root *os.Root, dir string, use func(*os.File) error) error {
	f, err := root.OpenFile(dir, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return use(f)
}
