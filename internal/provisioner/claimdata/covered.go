package claimdata

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
	"github.com/holdfast-dev/holdfast/internal/provisioner/presence"
)

// A binding is the directory of a volume that a pod has been given. A running container keeps that directory,
// even if it is then renamed, a disk is mounted over it, or its disk is replaced.
type binding struct {
	// path is the volume's path as it is configured, and resolved is that without symlinks.
	path, resolved string
	// checked describes the volume's directory and containers when those were last seen to agree, or is "".
	checked string
}

// OutdatedMounts reports the volumes whose containers use another directory than the host has at the volume's path.
// It touches a share only while a disk of the volume is unmounted. It reads the containers' mounts only after a start
// of a container or a change of the directory, and while the problem lasts.
func (g *Gate) OutdatedMounts(mounts PodMounts) []health.Problem {
	containers := sync.OnceValue(diskprobe.Containers)
	var problems []health.Problem
	found := g.allFindings()
	for _, name := range slices.Sorted(maps.Keys(found)) {
		b, given := found[name].binding, mounts[name]
		if b.path == "" || len(given) == 0 {
			continue
		}
		dir, inode, isDir := b.present(g.mounts())
		backing, err := g.inventory.BackingOf(dir)
		state := fmt.Sprint(dir, inode, backing, given)
		if err != nil || !isDir || state == b.checked {
			continue
		}
		present := g.withPresentDisk(b, backing, given)
		switch pods := g.ownPods(usersOf(containers(), present, backing.Compare, diskprobe.ReadsOther)); {
		case pods != "":
			problem := health.Problem{Code: health.VolumeDiskMissing, Severity: health.Error, Message: otherDirectory(b.path, pods), Hint: otherDirectoryHint}
			problems = append(problems, about(name, problem))
		case len(present) == len(given): // A takeover makes a disk present without a change of the state.
			g.note(name, func(f *findings) {
				if f.binding == b { // Otherwise a pod has started meanwhile.
					f.binding.checked = state
				}
			})
		}
	}
	return problems
}

// present returns the directory that the path of b leads to now, and its inode number unless it is missing or on a share.
func (b binding) present(mounts mounttable.Table) (dir string, inode uint64, isDir bool) {
	dir = mounts.Resolve(b.path)
	if mounts.RemotePointOf(dir) != "" {
		if mounts.RemotePointOf(b.resolved) != "" {
			dir = b.resolved // The share may have further symlinks.
		}
		return dir, 0, true
	}
	var stat unix.Stat_t
	err := unix.Lstat(dir, &stat)
	return dir, stat.Ino, err != nil || stat.Mode&unix.S_IFMT == unix.S_IFDIR
}

func otherDirectory(path, pods string) string {
	return fmt.Sprintf("%s was moved or replaced, or a disk was mounted there, and these pods still use the former directory, "+
		"which backups do not read: %s", path, pods)
}

const otherDirectoryHint = "if a file that a pod mounts with subPath was replaced, first copy that file out of the container, which has the only copy; " +
	"stop the application of each pod with holdfast stop APP; if the present directory is missing their latest files, " +
	"copy those from the former directory, which may be on the old disk or below the new one; then run holdfast start APP for each"

// usersOf returns the containers for which the comparison of one of the given mounts has at least the result least.
func usersOf(containers []diskprobe.Container, given []diskprobe.VolumeMount,
	compare func(diskprobe.Container, diskprobe.VolumeMount) diskprobe.Access, least diskprobe.Access,
) []diskprobe.Container {
	return slices.DeleteFunc(slices.Clone(containers), func(c diskprobe.Container) bool {
		return !slices.ContainsFunc(given, func(v diskprobe.VolumeMount) bool { return c.HasID(v.ContainerID) && compare(c, v) >= least })
	})
}

// withPresentDisk omits the mounts whose recorded disk the host has unmounted. While no disk has taken the old one's
// place, a restart would only take the data away from the pod.
func (g *Gate) withPresentDisk(b binding, backing diskprobe.Backing, given []diskprobe.VolumeMount) []diskprobe.VolumeMount {
	records := g.Disks.RecordsOf(b.path)
	isBare := func(m presence.Record, dir string) bool {
		return presence.IsBare(m.Point, presence.Seen{Path: dir, Point: backing.MountPointOf(dir)})
	}
	return slices.DeleteFunc(slices.Clone(given), func(v diskprobe.VolumeMount) bool {
		return slices.ContainsFunc(records, func(m presence.Record) bool {
			if !isBare(m, m.Point) {
				return false
			}
			dir := filepath.Join(b.resolved, v.SubPath)
			if v.SubPath != "" && backing.MountPointOf(dir) == backing.MountPointOf(b.resolved) {
				dir = presence.Target(dir) // A symlink may lead to the disk. Other mounts, which may hang, are not touched.
			}
			if v.IsPrefix && fspath.Within(m.Point, dir) {
				dir = m.Point // The container may be on any disk below.
			}
			return isBare(m, dir)
		})
	})
}

// ownPods lists the node's pods among some containers for a message. It returns "" if there are none.
func (g *Gate) ownPods(containers []diskprobe.Container) string {
	var names []string
	for _, c := range containers {
		if g.hasPod(c.Pod) {
			names = append(names, cmp.Or(g.podName(c.Pod), c.Pod))
		}
	}
	slices.Sort(names)
	return brief.List(slices.Compact(names), ", ")
}
