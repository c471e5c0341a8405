package fsgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// inTree confines an open to its directory: it neither escapes nor crosses a mount.
const inTree = unix.RESOLVE_NO_XDEV | unix.RESOLVE_BENEATH

// trashName is the directory with the data that a restore has replaced. It is not a part of the volume.
const trashName = ".holdfast-trash"

// changeTree changes the whole tree at path, which may be a single file.
func (s *setter) changeTree(path string) {
	fd, err := openAt(unix.AT_FDCWD, nameOf(path), unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		s.fail(&fs.PathError{Op: "open", Path: path, Err: err})
		return
	}
	defer closeFD(fd)
	var stat unix.Statx_t
	if err := statAt(fd, itself, &stat); err != nil {
		s.fail(&fs.PathError{Op: "stat", Path: path, Err: err})
		return
	}
	if !isDir(&stat) {
		s.files.Add(1)
		s.recordResult(path, itself, s.change(fd, itself, &stat))
		return
	}
	root, err := openAt(fd, nameOf("."), unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		s.fail(&fs.PathError{Op: "open", Path: path, Err: err})
		return
	}
	s.walkDir(root, path, 0)
}

// walkDir changes the entries of the directory open as fd and then the directory itself. It closes
// fd.
func (s *setter) walkDir(fd int, path string, depth int) {
	defer closeFD(fd)
	var stat unix.Statx_t
	if err := statAt(fd, itself, &stat); err != nil {
		s.fail(&fs.PathError{Op: "stat", Path: path, Err: err})
		return
	}

	onlyRootWrites := stat.Uid == 0 && stat.Mode&0o022 == 0
	w := walker{setter: s, fd: fd, path: path, depth: depth, private: onlyRootWrites}
	current := w.read()
	for len(current) > 0 && !s.stopped.Load() {
		names := current
		next := w.read()
		if len(next) > 0 {
			w.share(func() { w.changeEntries(names) })
		} else {
			w.changeEntries(names) // the last batch, which for most directories is the only one
		}
		current = next
	}

	w.wait()
	if s.stopped.Load() {
		return
	}
	s.files.Add(1)
	s.recordResult(path, itself, s.change(fd, itself, &stat))
}

// walker changes the entries of one directory, from one or more goroutines.
type walker struct {
	*setter
	fd    int
	path  string
	depth int
	// private means that only root can replace the directory's entries, so they are changed by name. A container
	// that runs as root can then give a file the mode of another, which it could also do itself. The directory
	// becomes group-writable only after its entries have been changed.
	private bool
	others  sync.WaitGroup
	shared  atomic.Bool // other goroutines were started
}

// share runs work in a new goroutine if one of the setter's slots is free, and inline otherwise.
func (w *walker) share(work func()) {
	select {
	case w.slots <- struct{}{}:
		w.shared.Store(true)
		w.others.Go(func() {
			work()
			<-w.slots
		})
	default:
		work()
	}
}

// wait waits for the goroutines that share started, and frees the caller's slot meanwhile.
func (w *walker) wait() {
	if !w.shared.Load() {
		return
	}
	<-w.slots
	w.others.Wait()
	w.slots <- struct{}{}
}

// read returns the next batch of entries, which is empty after the last.
func (w *walker) read() listing {
	batch, err := list(w.fd)
	if err != nil {
		w.fail(&fs.PathError{Op: "list", Path: w.path, Err: err})
	}
	return batch
}

// changeEntries changes the files in one batch.
func (w *walker) changeEntries(batch listing) {
	lastChanged := false
	seen := int64(0)
	for name := range batch.names {
		if w.stopped.Load() {
			break
		}
		result := w.changeEntry(name, lastChanged)
		lastChanged = result == changed
		if result != skipped {
			seen++
		}
	}
	w.files.Add(seen)
	w.advanced()
}

// An outcome is the result for one entry.
type outcome int

const (
	skipped   outcome = iota // the entry is gone, is on another mount, or is a directory, which walkDir counts
	unchanged                // already correct
	changed                  // needed a change
)

// changeEntry changes one entry. expectChange is set if the previous entry needed a change, so that this
// entry probably does too. Opening such an entry at once saves a stat, which changeByFD repeats anyway.
func (w *walker) changeEntry(name cname, expectChange bool) outcome {
	if expectChange && !w.private {
		return w.changeByFD(name)
	}
	var stat unix.Statx_t
	err := statAt(w.fd, name, &stat)
	switch {
	case errors.Is(err, unix.ENOENT), isMount(&stat):
		return skipped
	case err != nil:
		w.fail(&fs.PathError{Op: "stat", Path: w.pathOf(name), Err: err})
		return skipped
	case isDir(&stat):
		return w.changeByFD(name)
	case stat.Gid == w.gid && missingBits(&stat) == 0:
		return unchanged
	case w.private && stat.Nlink == 1:
		w.recordResult(w.path, name, w.change(w.fd, name, &stat))
		return changed
	}
	return w.changeByFD(name)
}

// changeByFD changes an entry through a descriptor. If the entry is swapped concurrently, the change
// applies to its replacement in the same directory, based on that file's own attributes.
func (w *walker) changeByFD(name cname) outcome {
	fd, err := openAt(w.fd, name, unix.O_PATH|unix.O_NOFOLLOW, inTree)
	switch {
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.EXDEV):
		return skipped
	case err != nil:
		w.fail(&fs.PathError{Op: "open", Path: w.pathOf(name), Err: err})
		return skipped
	}
	defer closeFD(fd)
	var stat unix.Statx_t
	if err := statAt(fd, itself, &stat); err != nil {
		w.fail(&fs.PathError{Op: "stat", Path: w.pathOf(name), Err: err})
		return skipped
	}

	if isDir(&stat) {
		if name.String() != trashName {
			w.subdir(fd, w.pathOf(name))
		}
		return skipped
	}
	if stat.Nlink > 1 {
		// Another goroutine may be changing this file through another hard link. Its chown clears the
		// set-ID bits until its chmod restores them, so read the mode again under the lock.
		w.links.Lock()
		defer w.links.Unlock()
		if err := statAt(fd, itself, &stat); err != nil {
			w.fail(&fs.PathError{Op: "stat", Path: w.pathOf(name), Err: err})
			return skipped
		}
	}

	if stat.Gid == w.gid && missingBits(&stat) == 0 {
		return unchanged
	}
	w.recordResult(w.path, name, w.change(fd, itself, &stat))
	return changed
}

// subdir changes the subdirectory for which fd is an O_PATH descriptor.
func (w *walker) subdir(fd int, path string) {
	if w.depth >= maxDepth {
		w.fail(fmt.Errorf("%s: directories are nested more than %d deep", path, maxDepth))
		return
	}
	dirFD, err := openAt(fd, nameOf("."), unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		w.fail(&fs.PathError{Op: "open", Path: path, Err: err})
		return
	}
	w.share(func() { w.walkDir(dirFD, path, w.depth+1) })
}

func (w *walker) pathOf(name cname) string { return filepath.Join(w.path, name.String()) }

func isDir(stat *unix.Statx_t) bool { return stat.Mode&unix.S_IFMT == unix.S_IFDIR }

// isMount reports whether the file is a mount root. Kernels before 5.8 do not report this.
func isMount(stat *unix.Statx_t) bool { return stat.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 }

// missingBits returns the permission bits that a file lacks.
func missingBits(stat *unix.Statx_t) uint32 {
	bits := uint32(0o660)
	switch stat.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		return 0 // symlinks have no permissions
	case unix.S_IFDIR:
		bits |= 0o110 | unix.S_ISGID
	}
	return bits &^ uint32(stat.Mode)
}

// change sets the group and permissions of name in the directory open as fd, or of fd's own file if
// name is [itself], the empty name. stat contains the file's current attributes. If the group cannot be
// changed, the permissions stay too, unlike upstream: they would open the file to its present group.
func (s *setter) change(fd int, name cname, stat *unix.Statx_t) error {
	needsChmod := missingBits(stat) != 0
	if stat.Gid != s.gid {
		if err := chownAt(fd, name, s.gid); err != nil {
			return err
		}
		// chown clears a file's set-ID bits.
		hasSetID := stat.Mode&(unix.S_ISUID|unix.S_ISGID) != 0
		if hasSetID && !isDir(stat) {
			needsChmod = true
		}
	}
	if !needsChmod || stat.Mode&unix.S_IFMT == unix.S_IFLNK {
		return nil
	}
	mode := uint32(stat.Mode)&0o7777 | missingBits(stat)
	err := chmodAt(fd, name, mode)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return chmodLegacy(fd, name, mode)
	}
	return err
}

// chmodLegacy is chmodAt for kernels before 6.6.
func chmodLegacy(fd int, name cname, mode uint32) error {
	if name.String() != "" {
		// A container that runs as root can have replaced the entry with a symlink, which chmod would follow.
		entry, err := openAt(fd, name, unix.O_PATH|unix.O_NOFOLLOW, inTree)
		if err != nil {
			return err
		}
		defer closeFD(entry)
		fd = entry
	}
	// The /proc entry resolves to the same file, even for an O_PATH descriptor.
	return unix.Chmod("/proc/self/fd/"+strconv.Itoa(fd), mode)
}

// recordResult records the result of changing name in dir, or dir itself.
func (s *setter) recordResult(dir string, name cname, err error) {
	if err == nil {
		return
	}
	s.refuse(&fs.PathError{Op: "change", Path: filepath.Join(dir, name.String()), Err: err})
}
