package claimdata

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// The path of a volume may lead through a directory that a container can write, such as another volume. A symlink
// there would let the container choose what root reads or replaces. So resolve follows only the owner's links, as
// ownerlinks.go defines them, and openPinned follows none, in case a container has created a link since.

// A LinkError is returned for a volume whose path has a symlink that a container can write.
type LinkError struct {
	Link string
	// Writable is the directory above Link that a container can write.
	Writable string

	// isFixed is set if the path is that of a backup, so the owner cannot use another.
	isFixed bool
	// isOfClaim is set if the path is that of a PersistentVolume, which cannot be edited.
	isOfClaim bool
}

func (e *LinkError) Error() string {
	remedy := "replace the link with a directory; or, if you have created the link, use the path of its target instead"
	if e.isOfClaim {
		remedy = "replace the link with a directory; if you have created the link, bind mount its target on that directory"
	}
	if e.isFixed {
		remedy = "to restore the data at this path, first replace the link with a directory"
	}
	return fmt.Sprintf("%s is a symlink, which is not followed because containers can write to %s: %s", e.Link, e.Writable, remedy)
}

// resolve is [fspath.Real] for the path of a volume. The error is a *LinkError.
func (s *Session) resolve(v *Volume, path string) (string, error) {
	resolved, rest := "/", path
	for links := 0; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(resolved, name)
		target, err := os.Readlink(next)
		if errors.Is(err, unix.EINVAL) { // It is no symlink.
			s.links.remove(next)
			resolved = next
			continue
		}
		if links++; err != nil || links > mounttable.MaxSymlinks {
			return s.resolveParent(v, path)
		}

		if !s.isOwnersLink(v, next, target) {
			return "", &LinkError{Link: next, Writable: s.writableAbove(next), isOfClaim: v.pv != nil}
		}
		s.links.add(next, target)
		if filepath.IsAbs(target) {
			resolved = "/"
		}
		rest = target + "/" + rest
	}
	return resolved, nil
}

// resolveParent is resolve for a path that does not exist.
func (s *Session) resolveParent(v *Volume, path string) (string, error) {
	parent := filepath.Dir(path)
	if parent == path {
		return path, nil
	}
	resolved, err := s.resolve(v, parent)
	if err != nil {
		return "", err
	}
	return filepath.Join(resolved, filepath.Base(path)), nil
}

// isRedirected reports whether resolve would reject a volume whose path is only compared with others. Like
// [mounttable.Table.Resolve], it touches no filesystem that may hang.
func (s *Session) isRedirected(v *Volume) (found bool) {
	s.mounts().FollowLinks(s.confine(v.Path), func(link string) {
		target, _ := os.Readlink(link) // No link with an empty target is on record.
		found = found || !s.isOwnersLink(v, link, target)
	})
	return found
}

// writableAbove returns a directory above a file that a container can write, or "". The file's parent has no symlinks.
func (s *Session) writableAbove(file string) string {
	paths := slices.Clone(s.writable)
	for _, objects := range s.stores {
		paths = append(paths, objects.WritablePaths()...)
	}
	return s.WritableAbove(file, paths)
}

// WritableAbove returns a directory above a file that a container can write, or "". paths are the paths of the
// containers' volumes outside the pools. The file's parent has no symlinks.
func (g *Gate) WritableAbove(file string, paths []string) string {
	var ancestors []fs.FileInfo
	for dir := filepath.Dir(file); dir != "/"; dir = filepath.Dir(dir) {
		if info, err := os.Lstat(dir); err == nil {
			ancestors = append(ancestors, info)
		}
	}

	mounts := g.mounts()
	for _, writable := range g.writableDirs(paths) {
		dir := mounts.Resolve(writable)
		if dir != "/" && fspath.Within(filepath.Dir(file), dir) {
			return dir
		}
		if mounts.RemotePointOf(dir) != "" {
			continue
		}
		// A bind mount shows the same directory at another path.
		info, err := os.Stat(dir)
		if err == nil && slices.ContainsFunc(ancestors, func(a fs.FileInfo) bool { return os.SameFile(a, info) }) {
			return dir
		}
	}
	return ""
}

// writableDirs returns the directories in which containers can create files, given the paths of their volumes. It omits
// those of the host's system, such as "/" and "/etc", because a container that can write there controls the host anyway.
func (g *Gate) writableDirs(paths []string) []string {
	// These have the containers' own filesystems, and the volumes that end with their pods.
	dirs := []string{filepath.Join(g.cfg.Owner.Root, "containerd"), "/var/lib/containerd", g.cfg.PodsDir}
	dirs = append(dirs, g.managedDirs()...)
	for _, path := range paths {
		if class := pathclass.Of(path); class.IsData() || class == pathclass.Node {
			dirs = append(dirs, g.confine(path))
		}
	}
	return dirs
}

// WritablePaths returns the paths of the host that pods can write. A PersistentVolume counts even without a claim,
// because it keeps the links that the pods of its last claim have created.
func (o Objects) WritablePaths() []string {
	paths := slices.Clone(o.Writable)
	for _, pv := range o.Volumes {
		if onHost(pv) {
			paths = append(paths, localpv.Path(pv))
		}
	}
	return paths
}

// openPinned is openFilesystem for a caller that reads or writes the files, which it reaches through
// [filesystem.pinned]. If create is set, it creates a missing directory, or formats a blank device.
func openPinned(ctx context.Context, v *Volume, path string, create bool) (filesystem, error) {
	if !v.isHostPath() {
		return openFilesystem(ctx, v, path, create)
	}
	top, err := openDirectory(path, create)
	if err != nil {
		return filesystem{}, err
	}
	return filesystem{dir: path, top: top}, nil
}

// openDirectory opens an absolute path without following any symlink. If create is set, it creates the missing
// directories.
func openDirectory(path string, create bool) (*os.File, error) {
	const flags = unix.O_PATH | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	dir, err := os.OpenFile("/", flags, 0)
	if err != nil {
		return nil, err
	}
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		parent := int(dir.Fd())
		fd, err := unix.Openat(parent, name, flags, 0)
		if create && errors.Is(err, unix.ENOENT) {
			if err = unix.Mkdirat(parent, name, 0o755); err == nil || errors.Is(err, unix.EEXIST) {
				fd, err = unix.Openat(parent, name, flags, 0)
			}
		}

		opened := filepath.Join(dir.Name(), name)
		dir.Close()
		if err != nil {
			return nil, &os.PathError{Op: "open", Path: opened, Err: err}
		}
		dir = os.NewFile(uintptr(fd), opened)
	}
	return dir, nil
}

// removeIfEmpty removes an empty directory without following any symlink, and leaves anything else in place.
func removeIfEmpty(path string) {
	if parent, err := openDirectory(filepath.Dir(path), false); err == nil {
		_ = unix.Unlinkat(int(parent.Fd()), filepath.Base(path), unix.AT_REMOVEDIR) // It fails if there are files.
		parent.Close()
	}
}
