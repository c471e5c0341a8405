//go:build full

package lifetime

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// checkBadEdit checks that status names a bad edit, and what the node has done about it.
func (c *checker) checkBadEdit(s status) *violation {
	edit := c.model.badEdit
	if edit == nil || !c.model.writable() {
		return nil
	}
	if got := s.application(c.model.broken).State; got != edit.state() {
		return violated(undoesItself, "%s is %q, want %s: %s", c.model.broken, got, edit.state(), s.errors())
	}
	ownFile := regexp.MustCompile(filePattern(c.model.broken))
	for _, f := range s.Faults {
		if !ownFile.MatchString(f.File) {
			continue
		}
		isUndone := slices.Contains([]string{"RolledBack", "ManifestNotApplied", "ManifestRejected"}, f.Code)
		switch {
		case isUndone && !edit.needsOperator:
			return nil
		case f.Code == "RolloutFailed" && edit.needsOperator && strings.Contains(f.Hint, "holdfast rollback"):
			return nil
		}
	}
	if edit.needsOperator {
		return violated(undoesItself, "status does not leave the rollback of %s to the operator: %s", c.model.broken, s.errors())
	}
	return violated(undoesItself, "status does not say that the edit of %s is undone: %s", c.model.broken, s.errors())
}

// state returns the state in which the edit must leave its application, in any layout.
func (e *badEdit) state() string {
	switch {
	case slices.Contains([]mistake{wrongTag, newPort, renamedLabel, wrongKey, tooLarge}, e.mistake):
		return "Held"
	case e.needsOperator:
		return "Failed"
	default:
		return "RolledBack"
	}
}

// downtimes collects how long applications were down after bad edits. It is safe for concurrent use.
type downtimes struct {
	mu     sync.Mutex
	byKind map[string][]time.Duration
}

func (d *downtimes) add(edit badEdit, down time.Duration) {
	kind := string(edit.mistake)
	if edit.needsOperator {
		kind += ", until status asks the operator"
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byKind == nil {
		d.byKind = map[string][]time.Duration{}
	}
	d.byKind[kind] = append(d.byKind[kind], down.Round(time.Second))
}

// String returns a line for each kind of mistake.
func (d *downtimes) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var lines strings.Builder
	for _, kind := range slices.Sorted(maps.Keys(d.byKind)) {
		all := slices.Sorted(slices.Values(d.byKind[kind]))
		fmt.Fprintf(&lines, "\n%s: %d edits, median %v, at most %v", kind, len(all), all[len(all)/2], all[len(all)-1])
	}
	return lines.String()
}
