package coverage

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// Places says where the paths of volumes really are, because two manifests may spell one directory differently. It
// touches no file server. The zero value knows no mounts and no volumes.
type Places struct {
	mounts mounttable.Table
	// writable are the real paths of the directories that pods can write.
	writable []string
}

// NewPlaces returns the places of a host on which pods can write some paths.
func NewPlaces(mounts mounttable.Table, writable []string) Places {
	p := Places{mounts: mounts}
	for _, path := range writable {
		p.writable = append(p.writable, mounts.Resolve(path))
	}
	return p
}

// Real returns a path without symlinks. A path with a symlink that a container could have created is returned as it
// is, because the container would otherwise choose which directory a mode or an exclusion applies to.
func (p Places) Real(path string) string {
	isInVolume := false
	resolved := p.mounts.FollowLinks(path, func(link string) {
		isInVolume = isInVolume || slices.ContainsFunc(p.writable, func(dir string) bool { return dir != "/" && fspath.Below(link, dir) })
	})
	if isInVolume {
		return path
	}
	return resolved
}

// All returns the real path, and the other paths at which bind mounts show it.
func (p Places) All(path string) []string { return p.mounts.Aliases(p.Real(path)) }

// Links returns the symlinks through which a path leads.
func (p Places) Links(path string) (links []string) {
	p.mounts.FollowLinks(path, func(link string) { links = append(links, p.mounts.Aliases(link)...) })
	return links
}

// disksIn returns the mount points below a directory whose filesystems survive a reboot, relative to the directory.
func (p Places) disksIn(dir string) (points []string) {
	dir = p.Real(dir)
	for _, m := range p.mounts.All {
		relative, isInside := fspath.Rel(m.Mountpoint, dir)
		if isInside && relative != "." && mounttable.StoresData(m) && !mounttable.IsAutomount(m) {
			points = append(points, relative)
		}
	}
	return points
}
