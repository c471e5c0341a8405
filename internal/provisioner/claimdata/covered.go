package claimdata

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// A binding is the directory of a volume that a pod has been given. A running container retains that directory,
// even if a disk is then mounted over it.
type binding struct {
	// resolved is the path of the volume without symlinks.
	resolved string
	// checked is the mount point that the volume was below when its containers were last seen to use it, or "".
	checked string
}

// noteBinding records that a pod uses the claim or host directory with that name. After a restart of the agent,
// the pod may already be running.
func (g *Gate) noteBinding(name, path string) {
	b := binding{resolved: realPath(path)}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.bindings[name] = b
}

// noteChecked records that no container uses a hidden directory while b is below point, unless b has been replaced.
func (g *Gate) noteChecked(name string, b binding, point string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.bindings[name] == b {
		g.bindings[name] = binding{resolved: b.resolved, checked: point}
	}
}

// coveredVolumes reports the volumes over which a disk has been mounted since their containers started. It reads
// the containers' mounts only for a new binding, after a mount, and while the problem lasts.
func (g *Gate) coveredVolumes(isUsed func(name string) bool) []health.Problem {
	g.mu.Lock()
	bindings := maps.Clone(g.bindings)
	g.mu.Unlock()

	var problems []health.Problem
	for _, name := range slices.Sorted(maps.Keys(bindings)) {
		b := bindings[name]
		if !isUsed(name) {
			continue
		}
		point, err := mountPointOf(b.resolved)
		if err != nil || point == b.checked {
			continue
		}
		users, err := diskprobe.UsersOfHidden(b.resolved)
		if err != nil {
			continue // The next call tries again.
		}
		i := slices.IndexFunc(users, func(c diskprobe.Container) bool { return g.hasPod(c.Pod) })
		if i < 0 {
			g.noteChecked(name, b, point)
			continue
		}
		problems = append(problems, about(name, health.Problem{
			Code:     health.VolumeDiskMissing,
			Severity: health.Error,
			Message: fmt.Sprintf("a disk was mounted at %s after pod %s had started: the pod still uses the directory that the disk hides, "+
				"and backups read the disk", point, cmp.Or(g.podName(users[i].Pod), users[i].Pod)),
			Hint: "restart the pod's application with holdfast restart APP, and it then uses the data on the disk; what it has written so far stays in the hidden directory, " +
				"which is visible again whenever the disk is not mounted",
		}))
	}
	return problems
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
