package shimgroup

import (
	"maps"
	"slices"
	"strings"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// spread is the number of groups over which a workload's replicas are spread before any two share a
// group. With only two groups, the replacement for a terminating replica could join the other replica.
const spread = 3

// A pod identifies the pod of a sandbox.
type pod struct {
	uid      string
	workload string // NAMESPACE/PREFIX, which replicas share; empty if the name has no suffix
}

// podOf derives the workload from the pod's name, since the CRI does not carry its owner. Every
// controller names its pods PREFIX-SUFFIX. A false match costs at most two shims.
func podOf(m *runtimeapi.PodSandboxMetadata) pod {
	p := pod{uid: m.GetUid()}
	if i := strings.LastIndexByte(m.GetName(), '-'); i > 0 {
		p.workload = m.GetNamespace() + "/" + m.GetName()[:i]
	}
	return p
}

// hasReplica reports whether another pod of p's workload runs or starts in the group.
func (g *group) hasReplica(p pod) bool {
	if p.workload == "" {
		return false
	}
	isReplica := func(other pod) bool { return other.workload == p.workload && other.uid != p.uid }
	running := slices.Collect(maps.Values(g.running))
	return slices.ContainsFunc(g.starting, isReplica) || slices.ContainsFunc(running, isReplica)
}

func (g *group) size() int { return len(g.running) + len(g.starting) }

// place returns the group that p should join, or nil for a new group. It prefers the fullest group, so that
// sparse groups empty and their shims exit.
func place(groups []*group, p pod, maxSize int, now time.Time) *group {
	groupsWithReplica := 0
	for _, g := range groups {
		if g.hasReplica(p) {
			groupsWithReplica++
		}
	}

	var best *group
	for _, g := range groups {
		isOpen := !g.closed && !now.Before(g.avoidUntil) && g.size() < maxSize
		if !isOpen || slices.Contains(g.failed, p.uid) {
			continue
		}
		if groupsWithReplica < spread && g.hasReplica(p) {
			continue
		}
		if best == nil || g.size() > best.size() {
			best = g
		}
	}
	return best
}
