package claimdata

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A binding is where a volume was when it was last given to a pod. A running container retains that directory,
// even if a disk is then mounted over it.
type binding struct {
	// resolved is the path of the volume without symlinks, and point the mount point that it was below.
	resolved, point string
}

// noteBinding records where the claim or host directory with that name is now.
func (g *Gate) noteBinding(name, path string) {
	b := binding{resolved: realPath(path)}
	var err error
	if b.point, err = mountPointOf(b.resolved); err != nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.bindings[name] = b
}

// coveredVolumes reports the volumes over which a disk has been mounted since their pods started.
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
		if err != nil || len(point) <= len(b.point) {
			continue
		}
		problems = append(problems, about(name, health.Problem{
			Code:     health.VolumeDiskMissing,
			Severity: health.Error,
			Message: fmt.Sprintf("a disk was mounted at %s after its pods had started: they still use the directory that the disk hides, "+
				"and backups read the disk", point),
			Hint: "restart its application with holdfast restart APP, and it then uses the data on the disk; what it has written so far stays in the hidden directory, " +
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
