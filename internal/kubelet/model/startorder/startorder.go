// Package startorder orders the start and stop of static pods by the dependencies in their
// holdfast.dev/after annotation.
//
// A pod starts once the Ready condition of each of its dependencies is true. Only starts are gated:
// a running pod is never stopped because a dependency is not Ready. When several pods stop
// together, each stops before its dependencies.
//
// All functions are pure.
package startorder

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// Annotation lists a pod's dependencies, separated by commas. Each is the pod name in its manifest,
// prefixed with namespace/ if the namespace differs.
const Annotation = "holdfast.dev/after"

// dependencies returns a static pod's dependencies in annotation order, as namespace/name. Each name ends
// in the node's name, as [staticpod.Name] returns it.
func dependencies(pod *v1.Pod) []string {
	if !staticpod.IsStatic(pod) {
		return nil
	}
	var names []string
	for entry := range strings.SplitSeq(pod.Annotations[Annotation], ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" {
			continue
		}
		namespace, name, found := strings.Cut(entry, "/")
		if !found {
			namespace = pod.Namespace
			name = entry
		}
		names = append(names, namespace+"/"+staticpod.Name(name, pod.Spec.NodeName))
	}
	return names
}

// HasDependencies reports whether a pod depends on any other.
func HasDependencies(pod *v1.Pod) bool { return len(dependencies(pod)) > 0 }

// DependsOn reports whether other is a direct dependency of pod.
func DependsOn(pod, other *v1.Pod) bool { return slices.Contains(dependencies(pod), fullName(other)) }

// A Wait explains why a pod may not start yet.
type Wait struct {
	Message string // empty if the pod may start
	Invalid bool   // only a manifest change can end the wait
}

// Waits returns why a pod that is not running may not start yet. static contains the static pods by
// namespace/name, and status returns a pod's current status.
func Waits(pod *v1.Pod, static map[string]*v1.Pod, status func(types.UID) (v1.PodStatus, bool)) Wait {
	names := dependencies(pod)
	if len(names) == 0 {
		return Wait{}
	}
	if cycle := findCycle(pod, static); cycle != nil {
		return Wait{fmt.Sprintf("waits for itself: %s; remove %s from one of them", strings.Join(manifestNames(pod, cycle), " after "), Annotation), true}
	}
	var messages []string
	invalid := false
	for i, short := range manifestNames(pod, names) {
		other := static[names[i]]
		if other == nil {
			messages = append(messages, fmt.Sprintf("waits for %s, and no manifest has a pod of that name", short))
			invalid = true
			continue
		}
		s, _ := status(other.UID)
		if reason := notReady(&s); reason != "" {
			messages = append(messages, fmt.Sprintf("waits for %s, which is not ready: %s", short, reason))
		}
	}
	return Wait{strings.Join(messages, "; "), invalid}
}

// Check validates the annotation of a pod as written in its manifest, and returns the problem or
// "". namespace is the pod's namespace.
func Check(pod *v1.Pod, namespace string) string {
	for entry := range strings.SplitSeq(pod.Annotations[Annotation], ",") {
		entry = strings.TrimSpace(entry)
		if entry == "" {
			continue
		}
		entryNamespace, name, found := strings.Cut(entry, "/")
		if !found {
			entryNamespace = namespace
			name = entry
		}
		switch {
		case len(validation.IsDNS1123Label(entryNamespace)) > 0, len(validation.IsDNS1123Subdomain(name)) > 0:
			return fmt.Sprintf("%q is not a valid pod reference: use name or namespace/name", entry)
		case entryNamespace == namespace && name == pod.Name:
			return "the pod would wait for itself"
		}
	}
	return ""
}

// manifestNames removes the node suffix from names.
func manifestNames(pod *v1.Pod, names []string) []string {
	suffix := staticpod.Name("", pod.Spec.NodeName)
	short := make([]string, len(names))
	for i, name := range names {
		short[i] = strings.TrimSuffix(name, suffix)
	}
	return short
}

// notReady returns why a pod is not Ready, or "".
func notReady(s *v1.PodStatus) string {
	if s.Phase == v1.PodSucceeded || s.Phase == v1.PodFailed {
		return "it has terminated (" + string(s.Phase) + ") and will never become ready"
	}
	for _, c := range s.Conditions {
		if c.Type != v1.PodReady {
			continue
		}
		if c.Status == v1.ConditionTrue {
			return ""
		}
		return cmp.Or(c.Message, c.Reason, "no reason reported")
	}
	return "it has not started"
}

// findCycle returns a dependency path from pod back to itself, or nil. A pod that merely depends on
// a member of a cycle is not part of it.
func findCycle(pod *v1.Pod, static map[string]*v1.Pod) []string {
	start := fullName(pod)
	seen := map[string]bool{}
	var walk func(at *v1.Pod) []string
	walk = func(at *v1.Pod) []string {
		for _, name := range dependencies(at) {
			if name == start {
				return []string{fullName(at), start}
			}
			if next := static[name]; next != nil && !seen[name] {
				seen[name] = true
				if path := walk(next); path != nil {
					return append([]string{fullName(at)}, path...)
				}
			}
		}
		return nil
	}
	return walk(pod)
}

// StopOrder partitions pods into groups that stop one after another. Each pod stops before its
// dependencies; otherwise lower priorities stop first, as upstream. The members of a cycle stop
// together.
func StopOrder(pods []*v1.Pod) [][]*v1.Pod {
	var groups [][]*v1.Pod
	for _, w := range Waves(pods, func(priority int32) int { return int(priority) }) {
		groups = append(groups, w.Pods)
	}
	return groups
}

// A Wave is a group of pods that stop together.
type Wave struct {
	Class int // the highest class among the pods and their dependents
	Pods  []*v1.Pod
}

// Waves is like StopOrder, but orders the pods by class instead of by priority. A class is a number
// that the function class assigns to a priority, and lower classes stop first.
func Waves(pods []*v1.Pod, class func(priority int32) int) []Wave {
	byName := map[string]*v1.Pod{}
	for _, p := range pods {
		byName[fullName(p)] = p
	}
	type rank struct {
		class int // the highest class among the pod and its dependents
		depth int // the longest path from a dependent
	}
	ranks := map[string]rank{}
	for _, p := range pods {
		ranks[fullName(p)] = rank{class: class(priority(p))}
	}

	// Each round passes every pod's rank on to its dependencies, so len(pods) rounds suffice for the
	// longest chain. The members of a cycle are skipped, because their depths would grow forever.
	for range pods {
		settled := true
		for _, p := range pods {
			own := ranks[fullName(p)]
			if findCycle(p, byName) != nil {
				continue
			}
			for _, name := range dependencies(p) {
				r, known := ranks[name]
				if !known {
					continue
				}
				next := rank{class: max(r.class, own.class), depth: max(r.depth, own.depth+1)}
				if next != r {
					ranks[name] = next
					settled = false
				}
			}
		}
		if settled {
			break
		}
	}

	sorted := slices.Clone(pods)
	compare := func(a, b *v1.Pod) int {
		x := ranks[fullName(a)]
		y := ranks[fullName(b)]
		return cmp.Or(cmp.Compare(x.class, y.class), cmp.Compare(x.depth, y.depth))
	}

	slices.SortStableFunc(sorted, compare)
	var waves []Wave
	for len(sorted) > 0 {
		n := 1
		for n < len(sorted) && compare(sorted[0], sorted[n]) == 0 {
			n++
		}
		waves = append(waves, Wave{ranks[fullName(sorted[0])].class, sorted[:n:n]})
		sorted = sorted[n:]
	}
	return waves
}

func priority(pod *v1.Pod) int32 {
	if pod.Spec.Priority == nil {
		return 0
	}
	return *pod.Spec.Priority
}

func fullName(pod *v1.Pod) string { return pod.Namespace + "/" + pod.Name }
