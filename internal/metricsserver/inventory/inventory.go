// Package inventory holds the pods and nodes of a cluster, reduced to what the metrics API
// shows of them: some 150 bytes for a pod whose labels are those of another.
//
// Pods and Nodes are each the sink of one watch, and so have one writer. Any goroutine may
// read. What readers get is immutable, and theirs for as long as they like.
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

// Labels are a set of labels, stored once however many objects have it. Two sets are equal
// if they are ==. It implements labels.Labels; the zero value is the empty set.
type Labels struct {
	// packed has keys and values in turn, sorted by key, each after its length as a varint.
	packed unique.Handle[string]
}

// NewLabels returns the Labels of a map.
func NewLabels(set map[string]string) Labels {
	if len(set) == 0 {
		return Labels{}
	}
	keys, packed := make([]string, 0, 16), make([]byte, 0, 512) // the usual set stays on the stack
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
	Node unique.Handle[string] // where a pod runs; of a node, its name
}

// A sorted is a set of objects in the order of their names. A reader takes the slice as it
// is, and the next write copies it.
type sorted struct {
	objects []Object
	shared  bool   // a reader has objects
	stale   []bool // for each object: the list under way has not had it yet
}

func (s *sorted) find(name string) (int, bool) {
	return slices.BinarySearchFunc(s.objects, name, func(o Object, name string) int { return strings.Compare(o.Name, name) })
}

// view returns the object of a name, or all if name is empty.
func (s *sorted) view(name string) []Object {
	if name == "" {
		s.shared = true
		return s.objects
	}
	if i, ok := s.find(name); ok {
		return []Object{s.objects[i]}
	}
	return nil
}

func (s *sorted) unshare() {
	if s.shared {
		s.objects, s.shared = slices.Clone(s.objects), false
	}
}

func (s *sorted) put(o Object) {
	i, found := s.find(o.Name)
	switch {
	case !found:
		s.unshare()
		s.objects, s.stale = slices.Insert(s.objects, i, o), slices.Insert(s.stale, i, false)
	case s.objects[i] != o: // most updates are of fields that are not kept
		s.unshare()
		s.objects[i] = o
	}
	s.stale[i] = false
}

func (s *sorted) remove(name string) {
	if i, found := s.find(name); found {
		s.unshare()
		s.objects, s.stale = slices.Delete(s.objects, i, i+1), slices.Delete(s.stale, i, i+1)
	}
}

func (s *sorted) markStale() {
	for i := range s.stale {
		s.stale[i] = true
	}
}

// sweep removes the stale objects and returns their names.
func (s *sorted) sweep() (gone []string) {
	kept := make([]Object, 0, len(s.objects))
	for i, o := range s.objects {
		if s.stale[i] {
			gone = append(gone, o.Name)
		} else {
			kept = append(kept, o)
		}
	}
	*s = sorted{objects: kept, stale: make([]bool, len(kept))}
	return gone
}
