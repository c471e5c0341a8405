// Package problem defines how the kubelet's components report their current problems to the
// operator.
//
// Everything here is a value or a pure function, and is safe for concurrent use.
package problem

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// A Problem is an ongoing failure that a component keeps retrying. It is reported until a retry
// succeeds.
type Problem struct {
	Object  string    // the affected object: "Pod default/web", "Node n1"
	Message string    // the cause and, if known, the remedy
	Since   time.Time // zero if unknown
	Source  string    // the pod's source, if the problem is with that source's content
}

// Pod returns the Object of a problem with a pod.
func Pod(namespace, name string) string { return "Pod " + namespace + "/" + name }

// Join merges the lists, sorted by object and then oldest first. It drops a problem whose message
// is contained in a longer one about the same object.
func Join(lists ...[]Problem) []Problem {
	all := slices.Concat(lists...)
	slices.SortStableFunc(all, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.Object, b.Object), a.Since.Compare(b.Since), cmp.Compare(a.Message, b.Message))
	})
	all = slices.Compact(all)
	return slices.DeleteFunc(slices.Clone(all), func(p Problem) bool {
		return slices.ContainsFunc(all, func(other Problem) bool {
			return other.Object == p.Object && len(other.Message) > len(p.Message) && strings.Contains(other.Message, p.Message)
		})
	})
}
