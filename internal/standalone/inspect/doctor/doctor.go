// Package doctor checks whether a host can run a node, and reports blockers, risks and remedies.
//
// Read inspects the host in a few hundred milliseconds. It tries what the start of a pod needs, in scratch
// directories and namespaces that it removes again. Preflight only reads, so that a full disk never prevents
// a node from starting. Evaluate is pure. A missing prerequisite is a finding, never an error.
package doctor

import (
	"context"
	"time"
)

// A Level is the severity of a finding.
type Level string

// The levels.
const (
	OK      Level = "ok"
	Note    Level = "note"    // informational; no action is needed
	Warning Level = "warning" // a node runs, but may have problems
	Error   Level = "error"   // a node or its pods cannot start
)

// A Finding is the result of one check.
type Finding struct {
	ID     string `json:"id"` // stable across releases
	Level  Level  `json:"level"`
	Found  string `json:"found"`
	Why    string `json:"why,omitempty"`    // why it matters
	Remedy string `json:"remedy,omitempty"` // a command, if there is one
}

// Config describes the node that the host is checked for.
type Config struct {
	Root        string    // the root directory; need not exist
	NodePID     int       // of the running node; 0 if there is none
	RuntimeDir  string    // the directory of containerd, runc and the CNI plugins; empty if not found
	RuntimeErr  error     // why it was not found
	Programs    []string  // the binaries that RuntimeDir must contain
	Endpoint    string    // an external runtime, used instead of RuntimeDir
	APIPort     int       // 0 for any free port
	KubeletPort int       // 0 for any free port
	Handlers    []Program // the names and paths of the configured runtime handlers
	DatabaseErr error     // the result of checking the private containerd's database
	PodsRun     bool      // containers of the private containerd are running
}

// Examine reads the host and evaluates it.
func Examine(ctx context.Context, cfg Config, now time.Time) []Finding {
	return Evaluate(Read(ctx, cfg, now))
}

// Worst returns the highest level among findings, or OK if there are none.
func Worst(findings []Finding) Level {
	order := map[Level]int{OK: 0, Note: 1, Warning: 2, Error: 3}
	worst := OK
	for _, f := range findings {
		if order[f.Level] > order[worst] {
			worst = f.Level
		}
	}
	return worst
}
