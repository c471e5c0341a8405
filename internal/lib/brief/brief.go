// Package brief shortens the lists in messages, so that all of them end in the same way.
package brief

import (
	"fmt"
	"strings"
)

// maxItems is how many items a list names.
const maxItems = 5

// List joins the first items with sep, and ends with "and N more" if there are others.
func List(items []string, sep string) string {
	if len(items) <= maxItems {
		return strings.Join(items, sep)
	}
	return fmt.Sprintf("%s%sand %d more", strings.Join(items[:maxItems], sep), sep, len(items)-maxItems)
}
