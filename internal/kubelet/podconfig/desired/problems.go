package desired

import (
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A Problem is a pod that is ignored or conflicts with another.
type Problem struct {
	Source  string
	Pod     *corev1.Pod
	Message string // names the pod and the locations of both definitions
}

// Problems returns the current conflicts, ordered by source and name. It is cheap when there are
// none.
func (p *Pods) Problems() []Problem {
	var problems []Problem
	for _, s := range p.ordered {
		of := s.problems(p)
		if !s.static {
			of = append(of, p.clashProblems(s)...)
		}
		slices.SortFunc(of, func(a, b Problem) int { return byName(a.Pod, b.Pod) })
		problems = append(problems, of...)
	}
	return problems
}

// problems returns the source's pods that are ignored in favor of others.
func (s *source) problems(p *Pods) []Problem {
	var problems []Problem
	for name := range s.shared {
		first := s.names[name]
		for e := first.next; e != nil; e = e.next {
			problems = append(problems, Problem{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is ignored because %s comes first; rename one of them",
				name, s.where(e), s.where(first))})
		}
	}
	for name := range s.waiting {
		e, other := s.names[name], p.holders[name]
		if other == nil {
			problems = append(problems, Problem{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is waiting for source %q, which has a running pod of that name",
				name, s.where(e), p.reserved[name].name)})
			continue
		}
		problems = append(problems, Problem{s.name, e.pod, fmt.Sprintf("duplicate pod name %q: %s is ignored because %s is active; rename one of them",
			name, s.where(e), other.where(other.names[name]))})
	}
	for _, t := range s.duplicates {
		e := s.entries[t.pod.UID]
		problems = append(problems, Problem{s.name, t.pod, fmt.Sprintf("duplicate pod UID %q: %s is ignored because %s comes first; remove metadata.uid from one of them",
			t.pod.UID, s.where(&entry{pod: t.pod, location: t.location}), s.where(e))})
	}
	return problems
}

// clashProblems returns the API pods that run alongside a static pod of the same name.
func (p *Pods) clashProblems(api *source) []Problem {
	var problems []Problem
	for name := range p.clashes {
		e, other := api.names[name], p.holders[name]
		problems = append(problems, Problem{api.name, e.stored, fmt.Sprintf("duplicate pod name %q: %s runs alongside %s, which therefore has no mirror pod; rename one of them",
			name, api.where(e), other.where(other.names[name]))})
	}
	return problems
}

// checkClash records whether a name belongs both to a static pod and to an API pod other than its
// mirror.
func (p *Pods) checkClash(name types.NamespacedName) {
	if len(p.holders) == 0 && len(p.clashes) == 0 {
		return
	}
	if p.holders[name] != nil {
		if api := p.sources[staticpod.SourceAPI]; api != nil {
			if e := api.names[name]; e != nil && e.stored != nil && !staticpod.IsMirror(e.stored) {
				p.clashes[name] = true
				return
			}
		}
	}
	delete(p.clashes, name)
}

func sourcesOf(m map[string]*source) []*source {
	var all []*source
	for _, name := range slices.Sorted(maps.Keys(m)) {
		all = append(all, m[name])
	}
	return all
}
