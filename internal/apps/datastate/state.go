// Package datastate is what the node remembers of an application's data: a [Table] with an [Entry] for each claim or
// directory. All functions are pure. Package datacheck inspects the volumes, and the record of package revision
// stores the table. The scripts in ../testdata/stories show each rule at work.
//
//	state.go    the states of one location, and their transitions
//	table.go    which locations a stop, a start or an edit concerns
//	gone.go     when the absence of data keeps an application from starting
//	move.go     the progress of "holdfast start --move-data"
//	stored.go   the form of a table on disk
package datastate

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A State says what the node expects to find at a location.
//
//	Unwatched ──────── stop ──────► Stopped ──── miss ────► Missed
//	    ▲                            │   ▲                   │  │
//	    ├───────── release ──────────┘   └─────── stop ──────┘  │
//	    └──────────────────────── release ──────────────────────┘
//
// Owners move data while its application is stopped, and may forget or mistype the edit. So a stop records where the
// workloads had data, and none of them starts without it. That does not depend on the files, which may be invalid.
type State int

const (
	// Unwatched is the state of all locations that are not in the table, such as those of a running application.
	Unwatched State = iota
	// Stopped means that the location had data at "holdfast stop" or "holdfast down". If it no longer exists, the
	// application does not start. If it has only been emptied, the owner probably wants to start over.
	Stopped
	// Missed means that the application has been held, because the data is gone. An empty volume then no longer counts
	// as the wish to start over, even if the owner undoes the edit.
	Missed
)

// An Entry is the state of one location.
type Entry struct {
	State State
	// Entries is how many entries the stop has found at the top of the directory, or 0. With fewer, and an edit held,
	// the owner has moved only some of the files, as "mv old/* new" does. It is 0 while the state is Unwatched.
	Entries int
	// Emptied is set if a workload has started although the directory was emptied during its stop. It outlasts changes
	// of the state.
	Emptied Warning
}

// A Warning says which workload has started on an emptied directory, and when. The zero value is no warning.
type Warning struct {
	Workload manifest.Key `json:"workload"`
	Since    time.Time    `json:"since"`
}

// IsWatched reports whether a start must check that the location still has its data.
func (e Entry) IsWatched() bool { return e.State == Stopped || e.State == Missed }

// WasEmptied reports whether the entry has the mark Emptied.
func (e Entry) WasEmptied() bool { return e.Emptied != Warning{} }

// An event is what happens to one location. It has one of the types below.
type event any

type (
	// stop: the workloads that write the location have stopped, and it has files.
	stop struct{ entries int }
	// miss: the application is held, because the data is gone.
	miss struct{}
	// release: the workloads have started, no longer mount the location, or may start without its data.
	release struct{}
	// warn sets or clears Emptied.
	warn struct{ warning Warning }
)

// next is the transition function. An event that the drawing at [State] does not show for a state changes nothing.
func (e Entry) next(happened event) Entry {
	switch happened := happened.(type) {
	case stop:
		// A second stop without a start must not take what a move has left for all of the data.
		e.State, e.Entries = Stopped, max(e.Entries, happened.entries)
	case miss:
		if e.State == Stopped {
			e.State = Missed
		}
	case release:
		e.State, e.Entries = Unwatched, 0
	case warn:
		e.Emptied = happened.warning
	}
	return e
}
