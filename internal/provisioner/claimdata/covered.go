package claimdata

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A binding is the directory of a volume that a pod has been given. A running container retains that directory,
// even if a disk is then mounted over it, or its disk is replaced.
type binding struct {
	// path is the volume's path as it is configured, and resolved is that without symlinks.
	path, resolved string
	isDevice       bool
	showsSubmounts bool
	// checked describes the volume's mounts and containers when those were last seen to agree, or is "".
	checked string
}

// noteBinding records that a pod uses the claim or host directory with that name. After a restart of the agent,
// the pod may already be running.
func (g *Gate) noteBinding(name, path string, showsSubmounts bool) {
	b := binding{path: path, resolved: realPath(path), isDevice: isDevice(path), showsSubmounts: showsSubmounts}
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

// OutdatedMounts reports the volumes whose disk has been mounted or replaced since their containers started. mountsOf
// returns where running containers have a claim or a host directory. It touches a volume only while a disk of it is
// unmounted. It reads the containers' mounts only after a start of a container, after a mount, and while the problem lasts.
func (g *Gate) OutdatedMounts(mountsOf func(name string) []diskprobe.VolumeMount) []health.Problem {
	g.mu.Lock()
	bindings := maps.Clone(g.bindings)
	g.mu.Unlock()

	var problems []health.Problem
	for _, name := range slices.Sorted(maps.Keys(bindings)) {
		b, given := bindings[name], mountsOf(name)
		if len(given) == 0 || b.isDevice {
			continue
		}
		backing, err := diskprobe.BackingOf(b.resolved)
		state := fmt.Sprint(backing, given)
		if err != nil || state == b.checked {
			continue
		}
		present := g.withPresentDisk(b, backing, given)
		switch message, hint, err := g.describeOutdated(b, backing, present); {
		case err != nil: // The next call tries again.
		case message != "":
			problems = append(problems, about(name, health.Problem{Code: health.VolumeDiskMissing, Severity: health.Error, Message: message, Hint: hint}))
		case len(present) == len(given): // A takeover makes a disk present without a change of the state.
			g.noteChecked(name, b, state)
		}
	}
	return problems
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

// describeOutdated returns no message if all containers use the directory that the host has at the path of b.
func (g *Gate) describeOutdated(b binding, backing diskprobe.Backing, given []diskprobe.VolumeMount) (message string, _ shellword.Remedy, _ error) {
	dirs := []string{b.resolved}
	for _, v := range given {
		if b.showsSubmounts { // Otherwise a new pod would not get a disk at its subPath either.
			dirs = append(dirs, filepath.Join(b.resolved, v.SubPath))
		}
	}
	slices.Sort(dirs)
	for _, dir := range slices.Compact(dirs) {
		users, err := diskprobe.UsersOfHidden(dir)
		if err != nil {
			return "", "", err
		}
		if pods := g.ownPods(users); pods != "" {
			message = fmt.Sprintf("a disk was mounted at %s, but pods that had started earlier still use the directory that the disk hides, "+
				"which backups do not read: %s", backing.MountPointOf(dir), pods)
			return message, "restart the application of each pod with holdfast restart APP, and it then uses the data on the disk; " +
				"what it has written so far stays in the hidden directory, which is visible again whenever the disk is not mounted", nil
		}
	}

	if pods := g.ownPods(backing.UsersOfReplaced(given)); pods != "" {
		message = fmt.Sprintf("a disk of %s was replaced or reconnected, but pods that had started earlier still use the old disk, "+
			"which backups do not read: %s", b.path, pods)
		return message, "stop the application of each pod with holdfast stop APP; if the new disk lacks their latest files, copy those from the old disk " +
			"or from a backup that includes that disk; then run holdfast start APP for each", nil
	}
	return "", "", nil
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
