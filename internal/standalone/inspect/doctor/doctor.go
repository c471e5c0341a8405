// Package doctor checks whether a host can run a node, and reports blockers, risks and remedies.
//
// Read inspects the host in a few hundred milliseconds. It tries what the start of a pod needs, in scratch
// directories and namespaces that it removes again. Preflight only reads, so that a full disk never prevents
// a node from starting. Evaluate is pure. A missing prerequisite is a finding, never an error.
package doctor

import (
	"context"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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
	ID     string           `json:"id"` // stable across releases
	Level  Level            `json:"level"`
	Found  string           `json:"found"`
	Why    string           `json:"why,omitempty"`    // why it matters
	Remedy shellword.Remedy `json:"remedy,omitempty"` // a command, if there is one
}

// Config describes the node that the host is checked for.
type Config struct {
	// Root is the root directory. It need not exist.
	Root string
	// NodePID is the process ID of the running agent, or 0 if there is none.
	NodePID int
	// RuntimeDir is the directory of containerd, runc and the CNI plugins. If it was not found, it is
	// empty and RuntimeErr says why.
	RuntimeDir string
	RuntimeErr error
	// RuntimeRemedy says how to get the binaries that are missing.
	RuntimeRemedy shellword.Remedy
	// EnforcesSELinux is whether SELinux would confine the containers of the private containerd, in enforcing mode.
	EnforcesSELinux bool
	// Programs are the binaries that RuntimeDir must contain.
	Programs []string
	// Endpoint is the socket of an external runtime, which is used instead of RuntimeDir. It is empty if
	// the node runs its private containerd.
	Endpoint string
	// APIPort and KubeletPort are 0 if the node may use any free port.
	APIPort     int
	KubeletPort int
	// Handlers have the names and paths of the configured runtime handlers.
	Handlers []Program
	// DatabaseErr is the result of checking the private containerd's database.
	DatabaseErr error
	// PodsRun is whether containers of the private containerd are running.
	PodsRun bool
	// HasScheduledBackups is whether the node has a repository for backups.
	HasScheduledBackups bool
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
