// Package inventory holds a cluster's pods and nodes, reduced to the fields that the metrics API
// serves: about 170 bytes for a pod that shares its labels and resources with another.
//
// Pods and Nodes are each the sink of one watch, so each has a single writer. Any goroutine may
// read. Results are immutable and may be retained. The package starts no goroutines.
package inventory

import (
	"encoding/binary"
	"maps"
	"slices"
	"strings"
	"unique"
)

// Meta is the metadata of an object.
type Meta struct {
	Namespace, Name string
	Labels          Labels
}

// Labels is an interned label set, comparable with ==. It implements labels.Labels, and the zero
// value is the empty set.
type Labels struct {
	// packed alternates keys and values, sorted by key, each prefixed with its length as a varint.
	packed unique.Handle[string]
}

// NewLabels returns the Labels of a map.
func NewLabels(set map[string]string) Labels {
	if len(set) == 0 {
		return Labels{}
	}
	// With these capacities, a typical set stays on the stack.
	keys := make([]string, 0, 16)
	packed := make([]byte, 0, 512)
	keys = slices.AppendSeq(keys, maps.Keys(set))
	slices.Sort(keys)
	for _, key := range keys {
		for _, s := range [...]string{key, set[key]} {
			packed = append(binary.AppendUvarint(packed, uint64(len(s))), s...)
		}
	}
	return Labels{unique.Make(string(packed))}
}

// All yields the labels, sorted by key.
func (l Labels) All(yield func(key, value string) bool) {
	if l == (Labels{}) {
		return
	}
	for rest := l.packed.Value(); rest != ""; {
		var key, value string
		key, rest = unpack(rest)
		value, rest = unpack(rest)
		if !yield(key, value) {
			return
		}
	}
}

// unpack returns the length-prefixed string at the start of packed, and the bytes after it.
func unpack(packed string) (s, rest string) {
	size, n := binary.Uvarint([]byte(packed[:min(len(packed), binary.MaxVarintLen32)]))
	return packed[n:][:size], packed[n:][size:]
}

// Lookup returns the value of a label, and whether there is one.
func (l Labels) Lookup(label string) (string, bool) {
	for key, value := range l.All {
		if key == label {
			return value, true
		}
	}
	return "", false
}

// Has reports whether there is such a label.
func (l Labels) Has(label string) bool {
	_, ok := l.Lookup(label)
	return ok
}

// Get returns the value of a label, or "".
func (l Labels) Get(label string) string {
	value, _ := l.Lookup(label)
	return value
}

// An Object is a pod or a node.
type Object struct {
	Meta
	Node unique.Handle[string] // a pod's node, or a node's own name; "" if only the pod's metadata is known
	// UID is a hash of a pod's UID. It distinguishes successive pods of one name.
	UID uint32
	// Pending is set for a pod that is not yet in phase Running. Its init containers may run.
	Pending bool
	// HasClaim is set for a pod that has a volume with a claim.
	HasClaim bool

	spec unique.Handle[spec]
}

// A sortedSet is a copy-on-write set of objects, sorted by name.
type sortedSet struct {
	objects []Object
	// shared is set while a reader may have objects, which must then be copied before a change.
	shared bool
	// stale is parallel to objects. It marks the objects that the list in progress has not contained yet.
	stale []bool
}

func (s *sortedSet) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.objects, name, func(o Object, name string) int { return strings.Compare(o.Name, name) })
}

// view returns the named object, or all objects if name is empty.
func (s *sortedSet) view(name string) []Object {
	if name == "" {
		s.shared = true
		return s.objects
	}
	if i, ok := s.find(name); ok {
		return []Object{s.objects[i]}
	}
	return nil
}

func (s *sortedSet) unshare() {
	if s.shared {
		s.objects = slices.Clone(s.objects)
		s.shared = false
	}
}

// put adds or replaces an object. It returns the replaced object, or the zero Object.
func (s *sortedSet) put(o Object) (replaced Object) {
	i, found := s.find(o.Name)
	if !found {
		s.unshare()
		s.objects = slices.Insert(s.objects, i, o)
		s.stale = slices.Insert(s.stale, i, false)
		return Object{}
	}

	replaced = s.objects[i]
	if replaced != o { // most updates change only fields that are not stored
		s.unshare()
		s.objects[i] = o
	}
	s.stale[i] = false
	return replaced
}

// remove returns the removed object, or the zero Object.
func (s *sortedSet) remove(name string) (removed Object) {
	if i, found := s.find(name); found {
		removed = s.objects[i]
		s.unshare()
		s.objects = slices.Delete(s.objects, i, i+1)
		s.stale = slices.Delete(s.stale, i, i+1)
	}
	return removed
}

func (s *sortedSet) markStale() {
	for i := range s.stale {
		s.stale[i] = true
	}
}

// sweep removes the stale objects and returns them.
func (s *sortedSet) sweep() (gone []Object) {
	retained := make([]Object, 0, len(s.objects))
	for i, o := range s.objects {
		if s.stale[i] {
			gone = append(gone, o)
		} else {
			retained = append(retained, o)
		}
	}
	*s = sortedSet{objects: retained, stale: make([]bool, len(retained))}
	return gone
}
