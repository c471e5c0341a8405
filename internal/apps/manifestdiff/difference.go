package manifestdiff

import (
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// WholeDirectory is the name of the manifest directory itself.
const WholeDirectory = "."

// A Difference compares manifests with a node's applied state.
type Difference struct {
	Node    string   `json:"node"`
	Running bool     `json:"running"` // whether the node is running
	Changes []Change `json:"changes"` // sorted by object
	// Replaces is set if a directory is compared. It is the node's subdirectory for which that stands, or
	// [WholeDirectory].
	Replaces string `json:"replaces,omitempty"`
	// Problems are the problems of the documents that would be rejected.
	Problems []health.Problem `json:"faults"`
	// Warnings are about objects that would be applied, but would not work.
	Warnings []health.Problem      `json:"warnings,omitempty"`
	Ignored  []control.IgnoredFile `json:"ignored"`

	// Unchecked names what a running node checks when it applies an edit, and the comparison has not checked.
	Unchecked []string `json:"unchecked,omitempty"`
	// Applications are those that the node would have.
	Applications []control.Group `json:"applications"`
}

// None reports whether the manifests are valid and match the applied state.
func (d Difference) None() bool {
	for _, c := range d.Changes {
		if c.Action != Unchanged {
			return false
		}
	}
	return len(d.Problems) == 0
}
