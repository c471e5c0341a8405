package nodeclient

import (
	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

// A roster is the containers that a node listed last, in the order of a Report. There is one
// for each node, so it is small and gives the garbage collector nothing to follow.
type roster struct {
	// names has each name once. Snapshots share it; scattered over the heap, every name would
	// be a cache miss in every list.
	names   string
	members []member
	last    int32 // the member that was listed last
}

// A member is a container in a roster. A kubelet lists the same containers in the same order
// for each metric, and nearly always as it did last time. So most lines are of the last one's
// successor, which their fingerprint confirms without a name being parsed.
type member struct {
	labels               resourcemetrics.Fingerprint
	successor            int32
	namespace, pod, name span
}

// A span is a part of roster.names: its offset, and its length in the lowest byte.
type span uint32

// The limits of a report keep every name within a span's reach.
const _, _ = span(3 * maxItems * maxNameBytes << 8), uint8(maxNameBytes)

func (r *roster) text(s span) string { return r.names[s>>8:][:uint8(s)] }

func (r *roster) ref(m *member) store.ContainerRef {
	return store.ContainerRef{Namespace: r.text(m.namespace), Pod: r.text(m.pod), Name: r.text(m.name)}
}

// expected returns the labels that the next line likely has, or none.
func (r *roster) expected() resourcemetrics.Fingerprint {
	if len(r.members) == 0 {
		return resourcemetrics.Fingerprint{}
	}
	return r.members[r.members[r.last].successor].labels
}

// arrange leaves the members that order lists by index, and names them as containers does.
func (r *roster) arrange(order []int32, containers []store.ContainerSample) {
	var names []byte
	spans := make(map[string]span, len(order))
	intern := func(name string) span {
		if _, seen := spans[name]; !seen {
			spans[name], names = span(len(names)<<8|len(name)), append(names, name...)
		}
		return spans[name]
	}
	moved := make([]int32, len(r.members)) // 0 for one that is gone: as good a guess as any
	for to, from := range order {
		moved[from] = int32(to)
	}
	members := make([]member, len(order))
	for to, from := range order {
		m, c := &r.members[from], &containers[from]
		members[to] = member{m.labels, moved[m.successor], intern(c.Namespace), intern(c.Pod), intern(c.Name)}
	}
	*r = roster{names: string(names), members: members, last: moved[r.last]}
}
