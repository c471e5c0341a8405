// Package offsite is the agent's side of scheduled backups. It starts each run as a process of its
// own, so that the agent needs no memory for it, and derives problems from the status that runs record.
//
// Scheduler.Run owns a goroutine for each run. All decisions are pure functions.
package offsite

import (
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-dev/holdfast/internal/backup/coverage"
	"github.com/holdfast-dev/holdfast/internal/lib/atomicfile"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// Status is what the runs, or scheduled backups, to one repository have achieved. It is disposable:
// without it, the next run is due at once.
type Status struct {
	Repository string `json:"repository"`
	// Since is the start of the first run. Succeeded is the start of the last run that stored the node's
	// state.
	Since     time.Time `json:"since,omitzero"`
	Succeeded time.Time `json:"succeeded,omitzero"`
	// Failure is the error of the last run, if that run did not store the state.
	Failure Failure `json:"failure,omitzero"`
	Parts   []Part  `json:"parts,omitempty"`
	// LacksFUSE indicates that the last run had to freeze pods for the whole read.
	LacksFUSE bool `json:"lacksFUSE,omitempty"`

	// Advice is the list of what must be stored away from the host, as a command has last shown it.
	Advice string `json:"advice,omitempty"`

	// Subset is the part of the repository's data that the last check has read, counted from 1. It is 0 for
	// all data, or if it is unknown.
	Subset    int  `json:"subset,omitempty"`
	Check     Task `json:"check,omitzero"`
	Retention Task `json:"retention,omitzero"`
}

// NextSubset returns the subset that the next check reads. The checks take turns through all subsets, but only
// the data in which damage was found can show that the damage is gone.
func (s Status) NextSubset(subsets int) int {
	if s.Check.Failure != (Failure{}) {
		return s.Subset
	}
	return s.Subset%subsets + 1
}

// A Failure is an error and its remedy.
type Failure struct {
	Message string           `json:"message"`
	Hint    shellword.Remedy `json:"hint,omitempty"`
}

// A Part is a claim, a host directory, the images or the key file, as of the last state that was stored.
type Part struct {
	Name string `json:"name"`
	// UID is set only for a claim.
	UID string `json:"uid,omitempty"`
	// Time is the instant of its last good backup, or zero.
	Time    time.Time `json:"time,omitzero"`
	Failure Failure   `json:"failure,omitzero"`
	// Skipped is the reason why no run can store a claim, such as the kind of its volume.
	Skipped string `json:"skipped,omitempty"`
	// Mode says how a volume is read; see [wellknown.Backup].
	Mode   string          `json:"mode,omitempty"`
	Source coverage.Source `json:"source,omitzero"`
	Reading
	// Waiting is since when states have been stored without a new attempt at the part, or zero.
	Waiting time.Time `json:"waiting,omitzero"`
	// New is set for a host directory that has been empty in all its backups. It may still become too large.
	New bool `json:"new,omitempty"`
	// Gap is set for a path that backups omit until the operator makes a choice. Failure then describes that choice.
	Gap coverage.GapKind `json:"gap,omitempty"`
}

// A Reading is what a run has learned by reading a volume.
type Reading struct {
	// FullRead is the size in bytes of a volume that each run reads whole while its pods are frozen, or else 0.
	FullRead int64 `json:"fullRead,omitempty"`
	// Large is the size in bytes of a volume that exceeds [coverage.MaxUnaskedBytes] with the default mode, or else 0.
	Large int64 `json:"large,omitempty"`
	// TreeMode is set for a directory that is read in a stricter mode than its own, as a part of a [coverage.Tree].
	TreeMode string `json:"treeMode,omitempty"`
}

// Omission returns why the last backup is incomplete because of the part, or the zero value.
func (p Part) Omission() Failure {
	if p.Skipped != "" {
		return Failure{Message: p.Skipped, Hint: coverage.ClaimHint()}
	}
	return p.Failure
}

// A Task is the status of work that only some runs do: the check of the repository, or the retention.
type Task struct {
	Attempted time.Time `json:"attempted,omitzero"`
	Succeeded time.Time `json:"succeeded,omitzero"`
	// Failure is the error of the last attempt, if that attempt has failed.
	Failure Failure `json:"failure,omitzero"`
}

// The periods of the tasks. A failed check is repeated daily.
const (
	Day  = 24 * time.Hour
	Week = 7 * Day
)

// IsDue reports whether a task with that period should be done now. A time in the future says nothing,
// because the clock was set back.
func (t Task) IsDue(period time.Duration, now time.Time) bool {
	if t.Failure != (Failure{}) {
		period = min(period, Day)
	}
	age := now.Sub(t.Attempted)
	return age < 0 || age >= period
}

func statusFile(in *instance.Instance) string { return filepath.Join(in.BackupsDir(), "status.json") }

// LoadStatus returns the status of the runs to a repository.
func LoadStatus(in *instance.Instance, repository string) Status {
	var s Status
	if !load(statusFile(in), &s) || s.Repository != repository {
		return Status{Repository: repository}
	}
	return s
}

// Save persists the status.
func (s Status) Save(in *instance.Instance) error { return save(statusFile(in), s) }

// load reports whether a file exists and is valid.
func load(file string, into any) bool {
	data, err := os.ReadFile(file)
	return err == nil && json.Unmarshal(data, into) == nil
}

func save(file string, value any) error {
	data, err := json.MarshalIndent(value, "", "  ")
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return err
	}
	return atomicfile.Write(file, append(data, '\n'), 0o600)
}
