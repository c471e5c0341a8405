package control

import (
	"github.com/holdfast-dev/holdfast/internal/apps/manifestdiff"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Check is the result of validating manifests without a node.
type Check struct {
	Documents int              `json:"documents"`          // number of valid documents
	Files     int              `json:"files"`              // number of files read
	Skipped   int              `json:"skipped,omitempty"`  // number of custom resources without a definition
	Warnings  []health.Problem `json:"warnings,omitempty"` // they do not fail the check
	Problems  []health.Problem `json:"faults"`
	Ignored   []IgnoredFile    `json:"ignored"`

	Applications []Group `json:"applications"`
}

// A Group lists the manifests that form an application.
type Group struct {
	Name    string   `json:"name"`
	Files   []string `json:"files"`
	Objects []string `json:"objects"`          // "Deployment default/web"
	HeldBy  []string `json:"heldBy,omitempty"` // the invalid files that hold it
}

// A Difference compares manifests with a node's applied state.
type Difference struct {
	Node    string                `json:"node"`
	Running bool                  `json:"running"` // whether the node is running
	Changes []manifestdiff.Change `json:"changes"` // sorted by object
	// Problems are the problems of the documents that would be rejected.
	Problems []health.Problem `json:"faults"`
	Ignored  []IgnoredFile    `json:"ignored"`

	// Applications are those that the node would have.
	Applications []Group `json:"applications"`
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
