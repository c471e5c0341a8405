package claimdata

import (
	"io/fs"
	"os"
	"slices"

	"github.com/moby/sys/mountinfo"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
)

// Host describes the paths of this host. It touches no path on a file server, which might not respond.
type Host struct{}

// FileType returns the type bits of a file, and whether it exists. A path on a file server counts as a directory.
func (Host) FileType(path string) (fs.FileMode, bool) {
	if remoteMountOf(resolveIfLocal(path)) != "" {
		return fs.ModeDir, true
	}
	info, err := os.Stat(path)
	if err != nil {
		return 0, false
	}
	return info.Mode().Type(), true
}

// MountPoint returns the mount point above a path, and whether that filesystem stores data across a reboot.
func (Host) MountPoint(path string) (point string, isDisk bool) {
	mounts, _ := diskprobe.Mounts() // Without a mount table, the backup itself fails.
	m := topMount(mounts, resolveAmong(mounts, path))
	if m == nil {
		return "/", true
	}
	return m.Mountpoint, storesData(m)
}

// storesData reports whether a filesystem stores data across a reboot.
func storesData(m *mountinfo.Info) bool {
	virtual := []string{"tmpfs", "ramfs", "devtmpfs", "devpts", "proc", "sysfs", "nsfs", "overlay", "squashfs", "cgroup", "cgroup2"}
	return !slices.Contains(virtual, m.FSType)
}

// HasFiles reports whether a path is a directory that is not empty. A path on a file server counts as one.
func (Host) HasFiles(path string) bool {
	if remoteMountOf(resolveIfLocal(path)) != "" {
		return true
	}
	empty, err := treetar.IsEmpty(treetar.Tree{Dir: path})
	return err == nil && !empty
}
