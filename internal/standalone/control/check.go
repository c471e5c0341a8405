package control

import (
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Check is the result of validating manifests without a node.
type Check struct {
	Documents int              `json:"documents"`         // number of valid documents
	Files     int              `json:"files"`             // number of files read
	Skipped   int              `json:"skipped,omitempty"` // number of custom resources without a definition
	Problems  []health.Problem `json:"faults"`
	Ignored   []IgnoredFile    `json:"ignored"`
}

// A Difference compares manifests with a node's applied state.
type Difference struct {
	Node    string                `json:"node"`
	Running bool                  `json:"running"` // whether the node is running
	Changes []manifestdiff.Change `json:"changes"` // sorted by object
	// Problems are the problems of the documents that would be rejected.
	Problems []health.Problem `json:"faults"`
	Ignored  []IgnoredFile    `json:"ignored"`
}

// None reports whether the manifests are valid and match the applied state.
func (d Difference) None() bool {
	for _, c := range d.Changes {
		if c.Action != manifestdiff.Unchanged {
			return false
		}
	}
	return len(d.Problems) == 0
}
