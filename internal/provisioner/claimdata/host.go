package claimdata

import (
	"io/fs"
	"os"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// Host describes the paths of this host. It touches no path on a file server, which might not respond.
type Host struct{ gate *Gate }

// Host returns the host of the node.
func (g *Gate) Host() Host { return Host{g} }

// FileType returns the type bits of a file, and whether it exists. A path on a file server counts as a directory. So
// does a path whose disk is not mounted, so that its backup fails instead of passing it over.
func (h Host) FileType(path string) (fs.FileMode, bool) {
	if h.isRemote(path) {
		return fs.ModeDir, true
	}
	if info, err := os.Stat(path); err == nil {
		return info.Mode().Type(), true
	}
	if missing := h.gate.Disks.MissingAt(path); missing != nil && missing.State == presence.Unmounted {
		return fs.ModeDir, true
	}
	return 0, false
}

// MountPoint returns the mount point above a path, and whether that filesystem stores data across a reboot.
func (h Host) MountPoint(path string) (point string, isDisk bool) {
	mounts := h.gate.mounts()
	m := mounts.At(mounts.Resolve(path))
	if m == nil {
		return "/", true
	}
	return m.Mountpoint, mounttable.StoresData(m)
}

// Mounts returns the host's mounts.
func (h Host) Mounts() mounttable.Table { return h.gate.mounts() }

// HasFiles reports whether a path is a directory that is not empty. A path on a file server counts as one.
func (h Host) HasFiles(path string) bool {
	if h.isRemote(path) {
		return true
	}
	empty, err := treetar.IsEmpty(treetar.Tree{Dir: path})
	return err == nil && !empty
}

func (h Host) isRemote(path string) bool {
	mounts := h.gate.mounts()
	return mounts.RemotePointOf(mounts.Resolve(path)) != ""
}
