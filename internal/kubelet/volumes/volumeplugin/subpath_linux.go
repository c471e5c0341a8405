package volumeplugin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// A SubPath describes one subPath mount of a container.
type SubPath = podvolumes.SubPath

// BindSubPath bind mounts a subPath and returns the mount point, so that the pod cannot later
// redirect it with a symlink. A missing subPath is created as a directory with the permissions of
// the volume's root. Symlinks are followed only to targets within the volume.
func (h *Host) BindSubPath(ctx context.Context, s SubPath) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	target, err := h.bindSubPath(s)
	if err != nil {
		return "", fmt.Errorf("subPath %q of %s: %w", s.Path, podvolumes.Describe(s.Volume), err)
	}
	return target, nil
}

func (h *Host) bindSubPath(s SubPath) (string, error) {
	if err := checkNames(string(s.PodUID), s.VolumeDir, s.Container); err != nil {
		return "", err
	}
	if err := checkSubPath(s.Path); err != nil {
		return "", err
	}

	volume, err := openAt(unix.AT_FDCWD, s.VolumePath, unix.O_PATH, 0)
	if err != nil {
		return "", err
	}
	defer closeFD(volume)
	fd, err := openAt(volume, s.Path, unix.O_PATH, resolveBelow)
	if errors.Is(err, unix.EXDEV) {
		// The kernel also rejects a link that is absolute, or leaves the volume and returns.
		if inside, ok := resolveInside(s.VolumePath, s.Path); ok {
			s.Path = inside
			fd, err = openAt(volume, s.Path, unix.O_PATH, resolveBelow)
		}
	}

	switch {
	case !errors.Is(err, fs.ErrNotExist): // the path exists, or another error is handled below
	case s.Content:
		return h.emptySubPath(s)
	case !s.ReadOnly:
		fd, err = makeBelow(volume, s.Path)
	case s.Source != "":
		err = h.makeInSource(volume, s)
		if err == nil {
			fd, err = openAt(volume, s.Path, unix.O_PATH, resolveBelow) // through the read-only mount
		}
	}

	if errors.Is(err, unix.EXDEV) {
		return "", errors.New("the path escapes the volume")
	}
	if err != nil {
		return "", err
	}
	defer closeFD(fd)
	return h.bindOpened(s, fd)
}

// resolveInside resolves the symlinks in the existing part of path as the host sees them. It returns
// the result relative to the volume, or false if the result is outside the volume. The pod can change the links at
// any time, so the result must still be opened with resolveBelow.
func resolveInside(volume, path string) (string, bool) {
	root, err := filepath.EvalSymlinks(volume)
	if err != nil {
		return "", false
	}
	existing := filepath.Clean(path)
	missing := ""
	for existing != "." {
		resolved, err := filepath.EvalSymlinks(filepath.Join(root, existing))
		if errors.Is(err, fs.ErrNotExist) {
			// Move the last element from the existing part to the missing part.
			missing = filepath.Join(filepath.Base(existing), missing)
			existing = filepath.Dir(existing)
			continue
		}
		if err != nil {
			return "", false
		}
		return fspath.Rel(filepath.Join(resolved, missing), root)
	}
	return "", false
}

// makeInSource creates a subPath of a volume that is mounted read-only, through the volume's source
// directory. That directory is the PersistentVolume's path or, if the path is a device, the device's mount
// point. makeInSource fails if the source directory is read-only too.
func (h *Host) makeInSource(volume int, s SubPath) error {
	source, err := openAt(unix.AT_FDCWD, s.Source, unix.O_PATH|unix.O_DIRECTORY, 0)
	if errors.Is(err, unix.ENOTDIR) {
		source, err = openAt(unix.AT_FDCWD, h.layout.Disk(filepath.Base(s.VolumePath)), unix.O_PATH|unix.O_DIRECTORY, 0)
	}
	if err != nil {
		return err
	}
	defer closeFD(source)

	var volumeStat, sourceStat unix.Stat_t
	if err := unix.Fstat(volume, &volumeStat); err != nil {
		return err
	}
	if err := unix.Fstat(source, &sourceStat); err != nil {
		return err
	}
	if volumeStat.Dev != sourceStat.Dev || volumeStat.Ino != sourceStat.Ino {
		return fmt.Errorf("%s no longer leads to the mounted volume", s.Source)
	}

	fd, err := makeBelow(source, s.Path)
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// bindOpened bind mounts the file open as fd, unless it is mounted already.
func (h *Host) bindOpened(s SubPath, fd int) (string, error) {
	var source unix.Stat_t
	if err := unix.Fstat(fd, &source); err != nil {
		return "", err
	}
	target := h.layout.SubPath(s)
	isMount, err := mounted(target)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !stale(err) {
		return "", err
	}
	if isMount {
		var targetStat unix.Stat_t
		if unix.Lstat(target, &targetStat) == nil && targetStat.Dev == source.Dev && targetStat.Ino == source.Ino {
			return target, nil
		}
	}

	if isMount || stale(err) {
		// The content has been replaced. A running container retains the old mount.
		if err := detach(target); err != nil {
			return "", err
		}
	}
	if err := makeTarget(target, source.Mode&unix.S_IFMT == unix.S_IFDIR); err != nil {
		return "", err
	}
	return target, bind(fd, target)
}

// emptySubPath returns an empty directory for a subPath that a content volume lacks, such as a key
// of an optional ConfigMap. Upstream creates that directory inside the volume, where it blocks the
// key from appearing later.
func (h *Host) emptySubPath(s SubPath) (string, error) {
	target := h.layout.SubPath(s)
	if isMount, err := mounted(target); err == nil && isMount {
		if err := detach(target); err != nil {
			return "", err
		}
	}
	if err := makeTarget(target, true); err != nil {
		return "", err
	}
	return target, os.Chmod(target, 0o755) // like the volume's root: a container may run as any user
}

// makeTarget creates a file or directory to mount on.
func makeTarget(target string, dir bool) error {
	if err := makeDir(filepath.Dir(target)); err != nil {
		return err
	}
	if info, err := os.Lstat(target); err == nil && info.IsDir() != dir {
		if err := os.Remove(target); err != nil {
			return err
		}
	}
	if dir {
		err := os.Mkdir(target, dirMode)
		if errors.Is(err, fs.ErrExist) {
			err = nil
		}
		return err
	}
	f, err := os.OpenFile(target, os.O_CREATE|os.O_WRONLY, 0o640)
	if err != nil {
		return err
	}
	return f.Close()
}

// makeBelow creates the missing directories of path below volume and opens the last. Each is
// created through a descriptor of its parent, so that none can be swapped.
func makeBelow(volume int, path string) (int, error) {
	var top unix.Stat_t
	if err := unix.Fstat(volume, &top); err != nil {
		return -1, err
	}
	if top.Mode&unix.S_IFMT != unix.S_IFDIR {
		return -1, errors.New("the volume is a file")
	}
	elems := strings.Split(filepath.Clean(path), "/")
	for i, elem := range elems {
		parentPath := filepath.Join(append([]string{"."}, elems[:i]...)...)
		parent, err := openAt(volume, parentPath, unix.O_PATH|unix.O_DIRECTORY, resolveBelow)
		if err != nil {
			return -1, err
		}
		err = makeIn(parent, elem, top)
		err = errors.Join(err, unix.Close(parent))
		if err != nil {
			return -1, err
		}
	}
	return openAt(volume, path, unix.O_PATH, resolveBelow)
}

// makeIn creates the directory name in parent, unless it exists, with the permissions and group of
// top, the volume's root.
func makeIn(parent int, name string, top unix.Stat_t) error {
	err := unix.Mkdirat(parent, name, 0o700)
	if errors.Is(err, unix.EEXIST) {
		return nil
	}
	if err != nil {
		return &fs.PathError{Op: "mkdir", Path: name, Err: err}
	}
	fd, err := openAt(parent, name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, unix.RESOLVE_BENEATH)
	if err != nil {
		return err
	}
	err = copyPermissions(fd, top)
	return errors.Join(err, unix.Close(fd))
}

// copyPermissions gives the directory open as fd the mode of top and, in a volume with an fsGroup,
// also its group.
func copyPermissions(fd int, top unix.Stat_t) error {
	mode := top.Mode & 0o7777
	if err := unix.Fchmod(fd, mode); err != nil {
		return err
	}
	if top.Mode&unix.S_ISGID == 0 {
		return nil
	}

	if err := unix.Fchown(fd, -1, int(top.Gid)); err != nil {
		return err
	}
	return unix.Fchmod(fd, mode) // a change of the group may clear the setuid and setgid bits
}

// checkSubPath repeats the API's validation, which does not see the expansion of a subPathExpr.
func checkSubPath(path string) error {
	if path == "" || filepath.IsAbs(path) || strings.ContainsRune(path, 0) {
		return errors.New("it must be a relative path")
	}
	for elem := range strings.SplitSeq(path, "/") {
		if elem == ".." {
			return errors.New(`it must not contain ".."`)
		}
	}
	return nil
}

// CleanSubPaths unmounts all of a pod's subPaths and removes their directory.
func (h *Host) CleanSubPaths(ctx context.Context, uid types.UID) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := checkNames(string(uid)); err != nil {
		return err
	}
	top := h.layout.SubPaths(uid)
	// The layout is volume/container/index, whichever name the volume has there, and the pod cannot write to it.
	targets, err := filepath.Glob(filepath.Join(globQuote(top), "*", "*", "*"))
	if err != nil {
		return err
	}
	var errs []error
	for _, target := range targets {
		errs = append(errs, h.retryAfterDetach(ctx, target, func() error { return unbind(target) }))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("unmount the subPaths of pod %s: %w", uid, err)
	}
	return removeTree(ctx, top)
}

// DetachDeepSubPaths detaches each subPath mount whose directory a container has moved to a path
// longer than PATH_MAX. Such a path can make a line of the mount table too long for containerd and
// runc, which then fail for every pod. A running container keeps its own copy of the mount, and the
// container's next start binds the subPath again. Errors are logged.
func (h *Host) DetachDeepSubPaths() {
	pods, err := filepath.EvalSymlinks(h.layout.Pods())
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	var mounts []*mountinfo.Info
	if err == nil {
		mounts, err = mounttable.Read(func(m *mountinfo.Info) (skip, stop bool) { return len(m.Root) <= unix.PathMax, false })
	}
	if err != nil {
		h.log.Warn("cannot check the subPath mounts", "err", err)
		return
	}

	// No pod can write to the directories of this pattern: pod, volume, container and index.
	pattern := filepath.Join(globQuote(pods), "*", filepath.Base(h.layout.SubPaths("")), "*", "*", "*")
	for _, m := range mounts {
		if isSubPath, _ := filepath.Match(pattern, m.Mountpoint); !isSubPath { // The pattern is valid.
			continue
		}
		h.log.Warn("detaching a subPath mount whose directory was moved to a very long path", "path", m.Mountpoint)
		if err := detach(m.Mountpoint); err != nil && !errors.Is(err, unix.EINVAL) { // EINVAL: detached concurrently
			h.log.Warn("cannot detach a subPath mount", "err", err)
		}
	}
}

// globQuote escapes the glob metacharacters in path.
func globQuote(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}
