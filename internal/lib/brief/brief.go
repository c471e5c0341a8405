// Package brief shortens lists and repeated findings, so that all commands do that in the same way.
package brief

import (
	"fmt"
	"strings"
)

const (
	// maxItems is how many items a list names.
	maxItems = 5
	// maxRepeats is how many findings of one kind get a line each.
	maxRepeats = 3
)

// List joins the first items with sep, and ends with "and N more" if there are others.
func List(items []string, sep string) string {
	if len(items) <= maxItems {
		return strings.Join(items, sep)
	}
	return fmt.Sprintf("%s%sand %d more", strings.Join(items[:maxItems], sep), sep, len(items)-maxItems)
}

// Group returns the findings for each line of a report. The findings of a kind that repeats often share one group, at
// the place of the first. Every other finding is a group by itself.
func Group[T any, K comparable](findings []T, kind func(T) K) (groups [][]T) {
	byKind := map[K][]T{}
	for _, f := range findings {
		byKind[kind(f)] = append(byKind[kind(f)], f)
	}
	isGrouped := map[K]bool{}
	for _, f := range findings {
		switch k := kind(f); {
		case len(byKind[k]) <= maxRepeats:
			groups = append(groups, []T{f})
		case !isGrouped[k]:
			isGrouped[k] = true
			groups = append(groups, byKind[k])
		}
	}
	return groups
}
