package claimdata

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A binding is the directory of a volume that a pod has been given. A running container keeps that directory,
// even if it is then renamed, a disk is mounted over it, or its disk is replaced.
type binding struct {
	// path is the volume's path as it is configured, and resolved is that without symlinks.
	path, resolved string
	// checked describes the volume's directory and containers when those were last seen to agree, or is "".
	checked string
}

// noteBinding records that a pod uses the claim or host directory with that name. After a restart of the agent,
// the pod may already be running.
func (g *Gate) noteBinding(name, path string) {
	b := binding{path: path, resolved: realPath(path)}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.bindings[name] = b
}

// noteChecked records that all containers use the present directory of b in that state, unless b has been replaced.
func (g *Gate) noteChecked(name string, b binding, state string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.bindings[name] == b {
		b.checked = state
		g.bindings[name] = b
	}
}

// OutdatedMounts reports the volumes whose containers use another directory than the host has at the volume's path.
// It touches a share only while a disk of the volume is unmounted. It reads the containers' mounts only after a start
// of a container or a change of the directory, and while the problem lasts.
func (g *Gate) OutdatedMounts(mounts PodMounts) []health.Problem {
	g.mu.Lock()
	bindings := maps.Clone(g.bindings)
	g.mu.Unlock()

	containers := sync.OnceValue(diskprobe.Containers)
	table := sync.OnceValues(diskprobe.Mounts)
	var problems []health.Problem
	for _, name := range slices.Sorted(maps.Keys(bindings)) {
		b, given := bindings[name], mounts[name]
		if len(given) == 0 {
			continue
		}
		hostMounts, _ := table() // BackingOf reports the error.
		dir, inode, isDir := b.present(hostMounts)
		backing, err := diskprobe.BackingOf(dir)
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
			g.noteChecked(name, b, state)
		}
	}
	return problems
}

// present returns the directory that the path of b leads to now, and its inode number unless it is missing or on a share.
func (b binding) present(mounts []*mountinfo.Info) (dir string, inode uint64, isDir bool) {
	dir = resolveAmong(mounts, b.path)
	if mayHang(topMount(mounts, dir)) {
		if mayHang(topMount(mounts, b.resolved)) {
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

const otherDirectoryHint = "stop the application of each pod with holdfast stop APP; if the present directory is missing their latest files, " +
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
	records := g.submountRecords(b.path)
	if own, err := g.readMount(b.path); err == nil {
		records = append(records, own)
	}
	return slices.DeleteFunc(slices.Clone(given), func(v diskprobe.VolumeMount) bool {
		return slices.ContainsFunc(records, func(m Mount) bool {
			if !m.isBare(m.Point, backing.MountPointOf(m.Point)) {
				return false
			}
			dir := filepath.Join(b.resolved, v.SubPath)
			if v.SubPath != "" && backing.MountPointOf(dir) == backing.MountPointOf(b.resolved) {
				dir = destination(dir) // A symlink may lead to the disk. Other mounts, which may hang, are not touched.
			}
			if v.IsPrefix && within(m.Point, dir) {
				dir = m.Point // The container may be on any disk below.
			}
			return m.isBare(dir, backing.MountPointOf(dir))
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

// about makes p a problem of a claim or a host directory.
func about(name string, p health.Problem) health.Problem {
	if filepath.IsAbs(name) {
		p.Object = health.Object{Kind: "Host"}
		p.Field = name
	} else {
		p.Object = claimObject(name)
	}
	return p
}
