package control

import (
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
	// Merged are the applications of the node that would become this one, if there are several.
	Merged []string `json:"merged,omitempty"`
	// RenameOf is the application that the running node would take this one to be a rename of. That is a guess.
	RenameOf string `json:"renameOf,omitempty"`
}
