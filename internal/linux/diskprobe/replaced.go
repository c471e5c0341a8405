package diskprobe

import (
	"fmt"
	"strings"

	"golang.org/x/sys/unix"
)

// A VolumeMount is where a container has been given a directory of the host, or a part of it.
type VolumeMount struct {
	// ContainerID is the runtime's ID of the container, which its cgroup is named after.
	ContainerID string
	Point       string
	// SubPath is the part of the directory that the container has been given, or "" for all of it.
	SubPath string
	// IsPrefix is set if only the first directories of the part are known, which are then in SubPath.
	IsPrefix bool
}

// A Backing is the mounts that a directory and its subdirectories are on now. It comes from the mount table alone,
// so a filesystem that hangs blocks none of its methods.
type Backing struct {
	// mounts begins with the mount of the directory itself.
	mounts []*mount
}

// BackingOf returns the Backing of a path without symlinks.
func BackingOf(path string) (Backing, error) {
	own, err := readMounts("/proc/self/mountinfo")
	if err != nil {
		return Backing{}, err
	}
	return own.backingOf(path), nil
}

func (t *mountTable) backingOf(path string) Backing {
	var top *mount
	var below []*mount
	for _, m := range t.all {
		switch {
		case t.byPoint[m.point] != m:
		case contains(m.point, path):
			if top == nil || len(m.point) > len(top.point) {
				top = m
			}
		case contains(path, m.point) && !m.forPod():
			below = append(below, m)
		}
	}
	if top == nil {
		return Backing{}
	}
	return Backing{mounts: append([]*mount{top}, below...)}
}

// String returns a text that changes whenever one of the mounts is added, removed or replaced.
func (b Backing) String() string {
	var text strings.Builder
	for _, m := range b.mounts {
		fmt.Fprintf(&text, "%d %q %q\n", m.superblock, m.root, m.point)
	}
	return text.String()
}

// MountPointOf returns the mount point of the filesystem that has the directory itself or one of its subdirectories.
func (b Backing) MountPointOf(path string) string {
	var point string
	for _, m := range b.mounts {
		if contains(m.point, path) && len(m.point) > len(point) {
			point = m.point
		}
	}
	return point
}

// UsersOfReplaced returns the containers that have another filesystem at one of their mounts of the directory. A
// container has its own copy of a mount, so it keeps a disk that the host has unmounted.
func (b Backing) UsersOfReplaced(given []VolumeMount) []Container {
	if len(given) == 0 {
		return nil
	}
	return findContainers(func(container *mountTable, c Container) *mount {
		for _, v := range given {
			if m := b.replacedAt(container, v.Point); m != nil && c.hasID(v.ContainerID) {
				return m
			}
		}
		return nil
	})
}

// replacedAt returns the mount at a point of a container if its filesystem is none of b, and otherwise nil.
func (b Backing) replacedAt(container *mountTable, point string) *mount {
	used := container.byPoint[point]
	if used == nil || len(b.mounts) == 0 {
		return nil
	}
	for _, m := range b.mounts {
		// An automount that has expired may stand for any filesystem.
		if m.fsType == "autofs" || isSameFilesystem(m, used) {
			return nil
		}
	}
	return used
}

// isSameFilesystem reports whether two mounts show the same files. A share gets a new superblock when it is mounted again.
func isSameFilesystem(a, b *mount) bool {
	hasNoDevice := unix.Major(a.superblock) == 0 && unix.Major(b.superblock) == 0
	return a.superblock == b.superblock || (hasNoDevice && a.fsType == b.fsType && a.source == b.source)
}

// hasID reports whether c is the runtime's container with that ID, and not a container that runs inside it.
func (c Container) hasID(id string) bool {
	return id != "" && (strings.Contains(c.cgroups, id+"\n") || strings.Contains(c.cgroups, id+".scope\n"))
}
