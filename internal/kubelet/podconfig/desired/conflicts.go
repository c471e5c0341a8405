package desired

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A Conflict is a pod that has the name or UID of another.
type Conflict struct {
	Source  string
	Pod     *corev1.Pod
	Message string // names the pod and the locations of both definitions
}

// Conflicts returns the current conflicts, ordered by source and name. It is cheap when there are
// none.
func (p *Pods) Conflicts() []Conflict {
	var conflicts []Conflict
	for _, s := range p.ordered {
		ofSource := s.conflicts(p)
		if !s.static {
			ofSource = append(ofSource, p.clashConflicts(s)...)
		}
		slices.SortFunc(ofSource, func(a, b Conflict) int { return byName(a.Pod, b.Pod) })
		conflicts = append(conflicts, ofSource...)
	}
	return conflicts
}

// conflicts returns the source's pods that are ignored in favor of others.
func (s *source) conflicts(p *Pods) []Conflict {
	var conflicts []Conflict
	for name := range s.shared {
		first := s.names[name]
		for e := first.next; e != nil; e = e.next {
			conflicts = append(conflicts, Conflict{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is ignored because %s comes first; rename one of them",
				name, s.where(e), s.where(first))})
		}
	}

	for name := range s.waiting {
		e := s.names[name]
		other := p.owners[name]
		if other == nil {
			conflicts = append(conflicts, Conflict{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is waiting for source %q, which has a running pod of that name",
				name, s.where(e), p.reserved[name].name)})
			continue
		}
		conflicts = append(conflicts, Conflict{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is ignored because %s is active; rename one of them",
			name, s.where(e), other.where(other.names[name]))})
	}

	for _, dup := range s.duplicates {
		e := s.entries[dup.pod.UID]
		conflicts = append(conflicts, Conflict{s.name, dup.pod, fmt.Sprintf("duplicate pod UID %q: %s is ignored because %s comes first; remove metadata.uid from one of them",
			dup.pod.UID, s.where(&entry{pod: dup.pod, location: dup.location}), s.where(e))})
	}
	return conflicts
}

// clashConflicts returns the API pods that run alongside a static pod of the same name.
func (p *Pods) clashConflicts(api *source) []Conflict {
	var conflicts []Conflict
	for name := range p.clashes {
		e := api.names[name]
		other := p.owners[name]
		conflicts = append(conflicts, Conflict{api.name, e.stored, fmt.Sprintf("duplicate pod name %q: %s runs alongside %s, which therefore has no mirror pod; rename one of them",
			name, api.where(e), other.where(other.names[name]))})
	}
	return conflicts
}

// checkClash records whether a name belongs both to a static pod and to an API pod other than its
// mirror.
func (p *Pods) checkClash(name types.NamespacedName) {
	if len(p.owners) == 0 && len(p.clashes) == 0 {
		return
	}
	if p.owners[name] != nil {
		if api := p.sources[staticpod.SourceAPI]; api != nil {
			if e := api.names[name]; e != nil && e.stored != nil && !staticpod.IsMirror(e.stored) {
				p.clashes[name] = true
				return
			}
		}
	}
	delete(p.clashes, name)
}

// sourcesOf returns the values of m, sorted by name.
func sourcesOf(m map[string]*source) []*source {
	var all []*source
	for _, name := range slices.Sorted(maps.Keys(m)) {
		all = append(all, m[name])
	}
	return all
}
