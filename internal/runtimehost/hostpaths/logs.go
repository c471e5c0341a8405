package hostpaths

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// logDirs are the directories of a logArea.
var logDirs = [...]string{"pods", "containers"}

// A logArea is /var/log/pods and /var/log/containers.
type logArea struct {
	standard string // /var/log, which gets a bind mount for each of logDirs
	own      string // the node's log directory, which has the sources of the mounts
}

func (logArea) covers(path string) bool {
	return path == varLog || fspath.Within(path, podLogs) || fspath.Within(path, containerLinks)
}

func (a logArea) substitute() string {
	return filepath.Join(a.own, "pods") + " and " + filepath.Join(a.own, "containers")
}

func (a logArea) owned() bool { return a.isBound("pods") }

func (a logArea) isBound(name string) bool {
	return sameFile(filepath.Join(a.standard, name), filepath.Join(a.own, name))
}

// marker returns the file whose existence shows that this node created a mount point. A reboot leaves
// no other trace.
func (a logArea) marker(name string) string { return filepath.Join(a.own, ".created-"+name) }

func (a logArea) claim() error {
	return locked(a.standard, func() error {
		unbound := slices.DeleteFunc(slices.Clone(logDirs[:]), a.isBound)
		for _, name := range unbound {
			if err := checkUnused(filepath.Join(a.standard, name)); err != nil {
				return err
			}
		}
		for _, name := range unbound {
			if err := a.bind(name); err != nil {
				return err
			}
		}
		return nil
	})
}

// checkUnused is checkEmpty, but also detects the bind mount of a node that has no logs yet.
func checkUnused(path string) error {
	if err := checkEmpty(path); err != nil {
		return err
	}
	resolved, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	// A bind mount has a directory of its filesystem as its root, unlike a volume that is dedicated to logs.
	bindMounts, err := mounttable.Read(func(m *mountinfo.Info) (skip, stop bool) {
		isBindMount := m.Mountpoint == resolved && m.Root != "/"
		return !isBindMount, false
	})
	if err != nil {
		return err
	}

	if len(bindMounts) > 0 {
		return &inUseError{path}
	}
	return nil
}

func (a logArea) bind(name string) error {
	source := filepath.Join(a.own, name)
	target := filepath.Join(a.standard, name)
	if err := os.MkdirAll(source, 0o755); err != nil {
		return err
	}
	err := os.Mkdir(target, 0o755)
	switch {
	case err == nil:
		_ = os.WriteFile(a.marker(name), nil, 0o600) // at worst, an empty directory is left behind
	case !errors.Is(err, fs.ErrExist):
		return err
	}
	if err := unix.Mount(source, target, "", unix.MS_BIND, ""); err != nil {
		return &fs.PathError{Op: "mount", Path: target, Err: err}
	}
	return nil
}

func (a logArea) release() error {
	var errs []error
	for _, name := range logDirs {
		target := filepath.Join(a.standard, name)
		if a.isBound(name) {
			// The mount is detached, because a collector on the host may have files open. EINVAL means that
			// target is a symlink and not a mount point.
			if err := unix.Unmount(target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil && !errors.Is(err, unix.EINVAL) {
				errs = append(errs, &fs.PathError{Op: "unmount", Path: target, Err: err})
				continue
			}
		}
		// The mount point is removed only if this node has created it.
		if os.Remove(a.marker(name)) == nil {
			_ = unix.Rmdir(target) // fails if another kubelet uses it by now
		}
	}
	return errors.Join(errs...)
}
