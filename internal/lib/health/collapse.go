package health

import (
	"fmt"
	"strings"
)

// maxRepeats is how often a list shows the same mistake in full.
const maxRepeats = 3

// Collapse shortens a list for people to read. A mistake that many manifests share is listed once, at its
// first place and with the number of the others.
func Collapse(problems []Problem) []Problem {
	return CollapseFunc(problems, func(p *Problem) *Problem { return p })
}

// CollapseFunc is Collapse for items that contain a problem.
func CollapseFunc[T any](items []T, problem func(*T) *Problem) []T {
	counts := map[Problem]int{}
	for i := range items {
		if p := problem(&items[i]); p.isMistake() {
			counts[p.mistake()]++
		}
	}

	var collapsed []T
	shown := map[Problem]bool{}
	for _, item := range items {
		p := problem(&item)
		if mistake := p.mistake(); p.isMistake() && counts[mistake] > maxRepeats {
			if shown[mistake] {
				continue
			}
			shown[mistake] = true
			p.Message += fmt.Sprintf(" (and in %d more places)", counts[mistake]-1)
		}
		collapsed = append(collapsed, item)
	}
	return collapsed
}

// isMistake reports whether a problem is in the text of a manifest. What has become of an application is
// reported at a manifest too, but needs a decision for each application.
func (p Problem) isMistake() bool {
	return p.File != "" && p.Code != RolledBack && p.Code != RolloutFailed
}

// mistake returns a problem without its place.
func (p Problem) mistake() Problem {
	message := strings.NewReplacer(p.File, "", `"`+p.Object.Name+`"`, "").Replace(p.Message)
	return Problem{Code: p.Code, Severity: p.Severity, Reason: p.Reason, Field: p.Field, Message: message, Log: p.Log}
}
