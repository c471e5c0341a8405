package desired

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A source contains the latest pods of one source. Its indexes keep the cost of a change proportional
// to its size: only applyFull iterates over all pods.
type source struct {
	name   string
	static bool // delivers static pods, whose names must be unique on the node
	seen   bool // has delivered a full set

	entries    map[types.UID]*entry
	names      map[types.NamespacedName]*entry // head of the list of entries with each name
	shared     map[types.NamespacedName]bool   // names with more than one entry
	waiting    map[types.NamespacedName]bool   // names whose first entry is blocked by another source
	duplicates []duplicate                     // pods whose UID occurs earlier in the same set

	// last lists the entries in the order of the last full set, to speed up find. Some of them may
	// have been removed since.
	last      []*entry
	nextOrder int // order of the next new entry
	round     int // number of deliveries
}

// An entry is one pod of a source. The entry is active if its pod is part of the desired state, and
// inactive while another pod has its name.
type entry struct {
	pod        *corev1.Pod // the pod as delivered; nil once removed
	stored     *corev1.Pod // the pod as returned to callers; nil while inactive
	location   string
	order      int    // position in the set
	round      int    // the last delivery that contained the pod
	uncompared bool   // pod has not been compared with stored yet
	restored   bool   // from the checkpoint, not yet delivered by the source
	next       *entry // the next entry with the same name, by order
}

// A duplicate is a pod that is ignored because its UID occurs earlier in the same set.
type duplicate struct {
	pod      *corev1.Pod
	location string
}

func newSource(name string) *source {
	return &source{
		name:    name,
		static:  name != staticpod.SourceAPI,
		entries: map[types.UID]*entry{},
		names:   map[types.NamespacedName]*entry{},
		shared:  map[types.NamespacedName]bool{},
		waiting: map[types.NamespacedName]bool{},
	}
}

// where describes the origin of a pod for messages.
func (s *source) where(e *entry) string {
	if e.location == "" {
		return fmt.Sprintf("UID %s (source %q)", e.pod.UID, s.name)
	}
	return fmt.Sprintf("%s (source %q)", e.location, s.name)
}

// find returns a pod's entry, or nil. i is the pod's position in a full set, which is tried first
// because consecutive sets rarely differ much.
func (s *source) find(i int, pod *corev1.Pod) *entry {
	if i < len(s.last) {
		if e := s.last[i]; e.pod != nil && (e.pod == pod || e.pod.UID == pod.UID) {
			return e
		}
	}
	return s.entries[pod.UID]
}

// remember records an entry's position in a full set, for find.
func (s *source) remember(e *entry) {
	if e.order < len(s.last) {
		s.last[e.order] = e
	} else {
		s.last = append(s.last, e)
	}
}

// put adds a pod that has no entry.
func (s *source) put(pod *corev1.Pod, order int) *entry {
	e := &entry{pod: pod, order: order, uncompared: true}
	s.entries[pod.UID] = e
	s.link(e)
	return e
}

// drop removes and unlinks an entry.
func (s *source) drop(e *entry) {
	delete(s.entries, e.pod.UID)
	s.unlink(e)
	e.pod = nil
}

// link inserts an entry into the list for its name, by order.
func (s *source) link(e *entry) {
	name := nameOf(e.pod)
	first := s.names[name]
	if first == nil || e.order < first.order {
		e.next = first
		s.names[name] = e
	} else {
		before := first
		for before.next != nil && before.next.order <= e.order {
			before = before.next
		}
		e.next = before.next
		before.next = e
	}
	if first != nil {
		s.shared[name] = true
	}
}

func (s *source) unlink(e *entry) {
	name := nameOf(e.pod)
	first := s.names[name]
	if first == e {
		first = e.next
	} else {
		before := first
		for before.next != e {
			before = before.next
		}
		before.next = e.next
	}
	e.next = nil
	if first == nil {
		delete(s.names, name)
	} else {
		s.names[name] = first
	}
	if first == nil || first.next == nil {
		delete(s.shared, name)
	}
}

// reorder sorts the entries for a name after their order has changed.
func (s *source) reorder(name types.NamespacedName) {
	var all []*entry
	for e := s.names[name]; e != nil; e = e.next {
		all = append(all, e)
	}
	delete(s.names, name)
	for _, e := range all {
		e.next = nil
		s.link(e)
	}
}

func nameOf(pod *corev1.Pod) types.NamespacedName {
	return types.NamespacedName{Namespace: pod.Namespace, Name: pod.Name}
}
