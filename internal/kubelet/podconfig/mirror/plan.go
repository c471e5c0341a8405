package mirror

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A snapshot contains the desired and the actual state.
type snapshot struct {
	static      []*v1.Pod // desired static pods
	terminating []*v1.Pod // removed static pods that have not finished
	mirrors     []*v1.Pod // mirror pods in the API
	prune       bool      // all sources were seen, so orphaned mirror pods are deleted
}

// An action is the next operation for one name. Exactly one of create and remove is set.
type action struct {
	name   string  // namespace/name
	create *v1.Pod // the static pod
	remove *v1.Pod // the mirror pod
}

// key identifies an action across calls to plan.
func (a *action) key() string {
	if a.create != nil {
		return "create " + a.create.Annotations[staticpod.HashAnnotation] + " " + a.create.Annotations[staticpod.RevisionAnnotation]
	}
	return "remove " + string(a.remove.UID)
}

// plan returns the next action for each name that needs one, sorted by name. A mirror pod is
// removed if it is being deleted, is outdated or has no static pod. While an old version
// terminates, its mirror pod is retained to show that it is still running.
func plan(p *snapshot) []action {
	desired := byName(p.static)
	terminating := byName(p.terminating)
	mirrors := byName(p.mirrors)
	var actions []action
	for name, pod := range desired {
		m := mirrors[name]
		old := terminating[name]
		switch {
		case m == nil && old == nil:
			actions = append(actions, action{name: name, create: pod})
		case m == nil: // the mirror pod is created once the old version has finished
		case m.DeletionTimestamp != nil:
			actions = append(actions, action{name: name, remove: m})
		case staticpod.Mirrors(m, pod): // up to date
		case old != nil && staticpod.Mirrors(m, old): // shows the old version until that has finished
		default:
			actions = append(actions, action{name: name, remove: m})
		}
	}

	for name, m := range mirrors {
		isOrphan := desired[name] == nil && terminating[name] == nil
		if isOrphan && p.prune {
			actions = append(actions, action{name: name, remove: m})
		}
	}
	slices.SortFunc(actions, func(a, b action) int { return cmp.Compare(a.name, b.name) })
	return actions
}

func byName(pods []*v1.Pod) map[string]*v1.Pod {
	m := make(map[string]*v1.Pod, len(pods))
	for _, p := range pods {
		m[fullName(p)] = p
	}
	return m
}

func fullName(p *v1.Pod) string { return p.Namespace + "/" + p.Name }
