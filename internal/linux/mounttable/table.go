package mounttable

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
)

// MaxSymlinks is the kernel's limit of the symlinks in a path.
const MaxSymlinks = 40

// A Table finds the mounts of paths. Its methods touch no filesystem that may hang, and their cost does not depend on
// the number of mounts. In the zero Table, every path is local. Callers must not modify the slices.
type Table struct {
	// All has the mounts in mount order, and Remote has those that may hang.
	All, Remote []*mountinfo.Info

	// top has the last mount at each mount point. topDisk is the same without the automount points.
	top, topDisk map[string]*mountinfo.Info
}

// NewTable returns the Table of a result of [Read].
func NewTable(mounts []*mountinfo.Info) Table {
	t := Table{All: mounts, top: map[string]*mountinfo.Info{}, topDisk: map[string]*mountinfo.Info{}}
	for _, m := range mounts {
		t.top[m.Mountpoint] = m
		if !IsAutomount(m) {
			t.topDisk[m.Mountpoint] = m
		}
		if MayHang(m) {
			t.Remote = append(t.Remote, m)
		}
	}
	return t
}

// At returns the mount that an access to a path without symlinks reaches. It returns nil if the table has no root
// directory, as in a chroot.
func (t Table) At(path string) *mountinfo.Info { return innermost(t.top, path) }

// PointOf returns the mount point of the filesystem that has a path without symlinks. An automount point does not
// count, because it is there even while its disk is not.
func (t Table) PointOf(path string) string {
	if m := innermost(t.topDisk, path); m != nil {
		return m.Mountpoint
	}
	return "/"
}

// RemotePointOf returns the mount point above a path without symlinks if that filesystem may hang, and otherwise "".
func (t Table) RemotePointOf(path string) string {
	if m := t.At(path); MayHang(m) {
		return m.Mountpoint
	}
	return ""
}

func innermost(byPoint map[string]*mountinfo.Info, path string) *mountinfo.Info {
	dir := filepath.Clean(path)
	for byPoint[dir] == nil && dir != filepath.Dir(dir) {
		dir = filepath.Dir(dir)
	}
	return byPoint[dir]
}

// Resolve resolves the symlinks in a path. The part of the path that is on a filesystem that may hang is left as it
// is, even if a symlink leads there.
func (t Table) Resolve(path string) string { return t.FollowLinks(path, func(string) {}) }

// FollowLinks is Resolve, and calls visit with each symlink that it follows.
func (t Table) FollowLinks(path string, visit func(link string)) string {
	if !filepath.IsAbs(path) {
		return path
	}
	resolved, rest := "/", path
	for links := 0; rest != ""; {
		var name string
		name, rest, _ = strings.Cut(rest, "/")
		next := filepath.Join(resolved, name)
		if MayHang(t.At(next)) {
			return filepath.Join(next, rest)
		}
		target, err := os.Readlink(next)
		if err != nil {
			resolved = next // It is no symlink, or does not exist.
			continue
		}

		if links++; links > MaxSymlinks {
			return path
		}
		visit(next)
		if filepath.IsAbs(target) {
			resolved = "/"
		}
		rest = target + "/" + rest
	}
	return resolved
}

// MayHang reports whether an access to m, which may be nil, waits for a server, a process or an automount.
func MayHang(m *mountinfo.Info) bool {
	if m == nil {
		return false
	}
	kind, _, _ := strings.Cut(m.FSType, ".") // A FUSE filesystem is fuse.NAME.
	return slices.Contains([]string{"nfs", "nfs4", "cifs", "smb3", "ceph", "9p", "fuse", "autofs"}, kind)
}

// IsAutomount reports whether m, which may be nil, is an automount point.
func IsAutomount(m *mountinfo.Info) bool { return m != nil && m.FSType == "autofs" }

// StoresData reports whether a filesystem stores data across a reboot.
func StoresData(m *mountinfo.Info) bool {
	virtual := []string{"tmpfs", "ramfs", "devtmpfs", "devpts", "proc", "sysfs", "nsfs", "overlay", "squashfs", "cgroup", "cgroup2"}
	return !slices.Contains(virtual, m.FSType)
}
