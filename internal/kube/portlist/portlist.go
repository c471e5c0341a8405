// Package portlist reads the list of host ports that the owner lets limited users publish in a namespace.
//
// The embedded API rejects their writes that name any other port, and the Service proxy serves their ports only while
// they are listed. Everything here is a pure function.
package portlist

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	psapi "k8s.io/pod-security-admission/api"

	"github.com/holdfast-dev/holdfast/internal/kube/podsecurity"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Annotation is the key of a Namespace's list, such as "443,8000-8010". An entry applies to all protocols.
const Annotation = "holdfast.dev/host-ports"

// A Range has the ports from First to Last, inclusive.
type Range struct{ First, Last int32 }

// Port returns the range of one port.
func Port(number int32) Range { return Range{number, number} }

// A List has ranges in ascending order, which neither overlap nor touch.
type List []Range

// Parse reads ports and ranges that are separated by commas.
func Parse(text string) (List, error) {
	if strings.TrimSpace(text) == "" {
		return nil, nil
	}
	var ranges []Range
	for entry := range strings.SplitSeq(text, ",") {
		entry = strings.TrimSpace(entry)
		from, to, isRange := strings.Cut(entry, "-")
		if !isRange {
			to = from
		}
		first, errFirst := strconv.ParseUint(from, 10, 16)
		last, errLast := strconv.ParseUint(to, 10, 16)
		if errFirst != nil || errLast != nil || first == 0 || first > last {
			return nil, fmt.Errorf("%q is neither a port from 1 to 65535 nor a range such as 8000-8010", entry)
		}
		ranges = append(ranges, Range{int32(first), int32(last)})
	}
	return List{}.With(ranges...), nil
}

// Of returns the list of a namespace. An invalid list, which the API rejects, has no ports.
func Of(namespace *v1.Namespace) List {
	list, _ := Parse(namespace.Annotations[Annotation])
	return list
}

// AppliesTo reports whether the list of a namespace limits its ports. That is so if the namespace is one for limited
// users, or has a list and no Pod Security label.
func AppliesTo(namespace *v1.Namespace) bool {
	_, hasLabel := namespace.Labels[psapi.EnforceLevelLabel]
	return podsecurity.IsLimited(namespace) || !hasLabel && len(Of(namespace)) > 0
}

// With returns a list that also has the ports of more.
func (l List) With(more ...Range) List {
	all := slices.Concat(l, more)
	slices.SortFunc(all, func(a, b Range) int { return cmp.Compare(a.First, b.First) })
	var merged List
	for _, r := range all {
		if last := len(merged) - 1; last >= 0 && r.First <= merged[last].Last+1 {
			merged[last].Last = max(merged[last].Last, r.Last)
		} else {
			merged = append(merged, r)
		}
	}
	return merged
}

// Has reports whether the list has every port of a range.
func (l List) Has(ports Range) bool {
	return slices.ContainsFunc(l, func(r Range) bool { return r.First <= ports.First && ports.Last <= r.Last })
}

// String returns the list in the form that [Parse] reads.
func (l List) String() string {
	entries := make([]string, len(l))
	for i, r := range l {
		entries[i] = fmt.Sprint(r.First)
		if r.Last != r.First {
			entries[i] += fmt.Sprint("-", r.Last)
		}
	}
	return strings.Join(entries, ",")
}

// AllowCommand returns the command with which the owner adds ports to the list of a namespace.
func AllowCommand(namespace *v1.Namespace, ports List) shellword.Line {
	return shellword.Command("holdfast kubectl annotate --overwrite namespace", namespace.Name, Annotation+"="+Of(namespace).With(ports...).String())
}
