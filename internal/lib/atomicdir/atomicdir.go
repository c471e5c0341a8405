// Package atomicdir replaces the content of a directory atomically, so that a reader sees either
// all of the old files or all of the new ones.
//
// The layout matches the upstream kubelet's volumes, which applications watch:
//
//	dir/..2026_01_02_15_04_05.123456789/   the files themselves
//	dir/..data                             symlink to that directory; replaced by one rename
//	dir/NAME                               symlink to ..data/NAME, one per top-level name
//
// Writing unchanged content modifies nothing. A crash at any step leaves the old or the new content
// complete, and the next write removes the leftovers. Nothing is written outside dir, even if dir
// contains symlinks that point elsewhere. The caller must serialize writes to the same directory.
package atomicdir

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
)

const (
	dataLink = "..data"
	newLink  = "..data_tmp"

	maxPath = 4096 // bytes, PATH_MAX
	maxName = 255  // bytes, NAME_MAX
)

// A File is the content and the permissions of one file.
type File struct {
	Data []byte
	Mode fs.FileMode // permission bits only
	UID  *int64      // owner; nil means the process's user
}

// Options controls the ownership of the files and directories that Write creates.
type Options struct {
	GID *int64 // group of every file and directory (directories also get setgid); nil means the process's group
}

// Write replaces the content of dir with files, keyed by slash-separated paths relative to dir, and
// reports whether anything changed. The directory must exist. Other entries of dir are left alone
// unless their names start with ".." or they are symlinks into the content.
func Write(dir string, files map[string]File, opts Options) (changed bool, err error) {
	clean, err := cleanPaths(files)
	if err != nil {
		return false, fmt.Errorf("write %s: %w", dir, err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return false, fmt.Errorf("write %s: %w", dir, err)
	}
	w := writer{root, opts}
	changed, err = w.write(clean)
	if err = errors.Join(err, root.Close()); err != nil {
		return changed, fmt.Errorf("write %s: %w", dir, err)
	}
	return changed, nil
}

// Complete reports whether dir contains content published by Write.
func Complete(dir string) bool {
	info, err := os.Stat(path.Join(dir, dataLink))
	return err == nil && info.IsDir()
}

// CheckPath returns an error unless name is a valid key for Write: a relative path that has no ".."
// element and does not start with "..".
func CheckPath(name string) error {
	switch {
	case name == "":
		return errors.New("empty file path")
	case path.IsAbs(name):
		return fmt.Errorf("file path %q is absolute", name)
	case len(name) > maxPath:
		return fmt.Errorf("file path %.40q... is longer than %d bytes", name, maxPath)
	case strings.ContainsRune(name, 0):
		return fmt.Errorf("file path %q contains a null byte", name)
	case strings.HasPrefix(name, ".."), strings.HasPrefix(path.Clean(name), ".."):
		return fmt.Errorf("file path %q starts with \"..\"", name)
	case path.Clean(name) == ".":
		return fmt.Errorf("file path %q names no file", name)
	}

	for item := range strings.SplitSeq(name, "/") {
		if item == ".." {
			return fmt.Errorf("file path %q contains \"..\"", name)
		}
		if len(item) > maxName {
			return fmt.Errorf("file path %.40q... has a name of more than %d bytes", name, maxName)
		}
	}
	return nil
}

// cleanPaths returns files keyed by their cleaned paths. It rejects two spellings of the same path,
// and a path used as both a file and a directory.
func cleanPaths(files map[string]File) (map[string]File, error) {
	clean := make(map[string]File, len(files))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		if err := CheckPath(name); err != nil {
			return nil, err
		}
		if _, duplicate := clean[path.Clean(name)]; duplicate {
			return nil, fmt.Errorf("file path %q is given twice", path.Clean(name))
		}
		clean[path.Clean(name)] = files[name]
	}

	for name := range clean {
		for parent := path.Dir(name); parent != "."; parent = path.Dir(parent) {
			if _, ok := clean[parent]; ok {
				return nil, fmt.Errorf("%q is both a file and the parent directory of %q", parent, name)
			}
		}
	}
	return clean, nil
}

// A writer is the state of one Write. It first stages the files: it writes them to a new timestamped
// directory. It then publishes that directory by pointing the data symlink at it.
type writer struct {
	root *os.Root
	opts Options
}

func (w writer) write(files map[string]File) (changed bool, err error) {
	current, err := w.current()
	if err != nil {
		return false, err
	}
	if current == "" || !w.same(current, files) {
		staged, err := w.stage(files)
		if err != nil {
			return false, errors.Join(err, w.removeStaged(staged))
		}
		if err := w.publish(staged); err != nil {
			return false, errors.Join(err, w.removeStaged(staged))
		}
		current = staged
		changed = true
	}

	linked, err := w.link(files)
	if err != nil {
		return changed, err
	}
	removed, err := w.prune(current, files)
	return changed || linked || removed, err
}

// current returns the name of the published directory, or "" if there is none.
func (w writer) current() (string, error) {
	target, err := w.root.Readlink(dataLink)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	isStagedName := target == path.Base(target) && strings.HasPrefix(target, "..")
	if !isStagedName || target == ".." || target == dataLink {
		return "", nil // not created by Write; the next publish replaces it
	}
	if info, err := w.root.Lstat(target); err != nil || !info.IsDir() {
		return "", nil
	}
	return target, nil
}

// same reports whether the published directory contains exactly files. An unreadable entry counts
// as different, so it is rewritten.
func (w writer) same(current string, files map[string]File) bool {
	unmatched := len(files)
	err := fs.WalkDir(w.root.FS(), current, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file, ok := files[strings.TrimPrefix(name, current+"/")]
		if !ok || !w.sameFile(name, file) {
			return fs.ErrInvalid // any error means that the content differs
		}
		unmatched--
		return nil
	})
	return err == nil && unmatched == 0
}

func (w writer) sameFile(name string, file File) bool {
	info, err := w.root.Lstat(name)
	if err != nil || !info.Mode().IsRegular() {
		return false
	}
	if info.Mode().Perm() != file.Mode.Perm() || info.Size() != int64(len(file.Data)) {
		return false
	}
	if !sameOwner(info, file.UID, w.opts.GID) {
		return false
	}

	f, err := w.root.Open(name)
	if err != nil {
		return false
	}
	defer f.Close()

	data, err := io.ReadAll(f)
	return err == nil && bytes.Equal(data, file.Data)
}

// stage writes files into a new directory and returns its name, which is "" only if the directory
// could not be created.
func (w writer) stage(files map[string]File) (string, error) {
	staged := time.Now().UTC().Format("..2006_01_02_15_04_05.000000000")
	for n := 0; ; n++ { // a clock that is frozen or was set back must not block an update
		name := staged
		if n > 0 {
			name = fmt.Sprintf("%s_%d", staged, n)
		}
		err := w.root.Mkdir(name, 0o700)
		if errors.Is(err, fs.ErrExist) && n < 1000 {
			continue
		}
		if err != nil {
			return "", err
		}
		staged = name
		break
	}

	if err := w.setDirPermissions(staged); err != nil {
		return staged, err
	}
	for name, file := range files {
		if err := w.stageFile(staged, name, file); err != nil {
			return staged, err
		}
	}
	return staged, nil
}

func (w writer) stageFile(staged, name string, file File) error {
	full := staged
	for dir := range strings.SplitSeq(path.Dir(name), "/") {
		if dir == "." {
			continue
		}
		full = path.Join(full, dir)
		err := w.root.Mkdir(full, 0o700)
		if errors.Is(err, fs.ErrExist) {
			continue
		}
		if err != nil {
			return err
		}
		if err := w.setDirPermissions(full); err != nil {
			return err
		}
	}

	full = path.Join(staged, name)
	f, err := w.root.OpenFile(full, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = w.fill(f, file)
	return errors.Join(err, f.Close())
}

// fill gives a new file its content, its owner and its mode.
func (w writer) fill(f *os.File, file File) error {
	if _, err := f.Write(file.Data); err != nil {
		return err
	}
	// Chown before chmod: chown clears set-ID bits, and the content must not be readable by others
	// until it has the right owner.
	if err := f.Chown(chownID(file.UID), chownID(w.opts.GID)); err != nil {
		return err
	}
	return f.Chmod(file.Mode.Perm())
}

// setDirPermissions sets a new directory's group and makes it world-traversable. As in upstream's
// volumes, the files' own permissions control access.
func (w writer) setDirPermissions(name string) error {
	mode := fs.FileMode(0o755)
	if w.opts.GID != nil {
		if err := w.root.Chown(name, -1, chownID(w.opts.GID)); err != nil {
			return err
		}
		mode |= fs.ModeSetgid
	}
	return w.root.Chmod(name, mode)
}

// publish atomically points the data symlink at the staged directory.
func (w writer) publish(staged string) error {
	if err := w.root.Remove(newLink); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := w.root.Symlink(staged, newLink); err != nil {
		return err
	}
	return w.root.Rename(newLink, dataLink)
}

func (w writer) removeStaged(staged string) error {
	if staged == "" {
		return nil
	}
	return w.removeTree(staged)
}

// removeTree deletes an entry of the directory, with everything below it.
func (w writer) removeTree(name string) error {
	return filetree.Remove(path.Join(w.root.Name(), name))
}

// link creates the missing user-visible symlinks.
func (w writer) link(files map[string]File) (changed bool, err error) {
	for name := range files {
		top, _, _ := strings.Cut(name, "/")
		want := path.Join(dataLink, top)
		if got, err := w.root.Readlink(top); err == nil && got == want {
			continue
		}
		if err := w.clear(top); err != nil {
			return changed, err
		}
		if err := w.root.Symlink(want, top); err != nil {
			return changed, err
		}
		changed = true
	}
	return changed, nil
}

// clear frees a name for a symlink. It removes another symlink, or an empty directory, which is
// created when a container mounts a key that does not exist yet. Anything else belongs to the user
// and is an error.
func (w writer) clear(top string) error {
	info, err := w.root.Lstat(top)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if !info.IsDir() && info.Mode()&fs.ModeSymlink == 0 {
		return fmt.Errorf("%q is in the way of a file of the volume: remove it", top)
	}
	if err := w.root.Remove(top); err != nil {
		return fmt.Errorf("%q is in the way of a file of the volume: %w", top, err)
	}
	return nil
}

// prune removes the symlinks of deleted files and the leftovers of earlier writes.
func (w writer) prune(current string, files map[string]File) (changed bool, err error) {
	topNames := map[string]bool{}
	for name := range files {
		top, _, _ := strings.Cut(name, "/")
		topNames[top] = true
	}
	entries, err := fs.ReadDir(w.root.FS(), ".")
	if err != nil {
		return false, err
	}

	for _, entry := range entries {
		name := entry.Name()
		switch {
		case name == dataLink, name == current, topNames[name]:
			continue
		case strings.HasPrefix(name, ".."):
			err = errors.Join(err, w.removeTree(name))
			changed = true
		case entry.Type()&fs.ModeSymlink != 0:
			if target, _ := w.root.Readlink(name); target == path.Join(dataLink, name) {
				err = errors.Join(err, w.root.Remove(name))
				changed = true
			}
		}
	}
	return changed, err
}

// chownID converts n to a chown argument, where -1 means unchanged.
func chownID(n *int64) int {
	if n == nil {
		return -1
	}
	return int(*n)
}
