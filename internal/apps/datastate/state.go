// Package datastate is what the node remembers of an application's data: a [Table] with an [Entry] for each claim or
// directory. All functions are pure. Package datacheck inspects the volumes, and the record of package revision
// stores the table. The scripts in ../testdata/stories show each rule at work.
//
//	state.go    the states of one location, and their transitions
//	table.go    which locations a stop, a start, an edit or a rollback concerns
//	gone.go     when the absence of data keeps an application from starting
//	move.go     the progress of "holdfast start --move-data"
//	stored.go   the form of a table on disk
package datastate

import (
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A State says what the node expects to find at a location.
//
//	    ┌───────────────────────── stop ─────────────────────────┐
//	    │                                                        ▼
//	MovedAway ──── settle ────► Unwatched ──────── stop ──────► Stopped ──── miss ────► Missed
//	    ▲                        │     ▲                         │   ▲                   │  │
//	    └─────── moveAway ───────┘     ├──────── release ────────┘   └─────── stop ──────┘  │
//	                                   └───────────────────────── release ──────────────────┘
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
	// MovedAway means that the owner has moved the files out for an edit that is not good yet. A rollback would be held.
	MovedAway
)

// An Entry is the state of one location, with three marks. The marks outlast changes of the state, so each can occur in
// any state: a directory that was moved away is awaited if the owner undoes the edit, and the warning of an emptied
// directory outlasts "holdfast down".
type Entry struct {
	State State
	// Contents is what the stop has found. It is zero unless the state is Stopped or Missed.
	Contents Contents

	// Awaited is set if the location needs a fresh copy of the data before an edit may switch to it, even if it has
	// files. It is the destination of a held edit, or a move or a rollback has left it.
	Awaited bool
	// HasCopy is set once a complete move has copied the data to the location or from it, until a good revision runs
	// on it. Only with this mark may a later move put the location's files into the trash.
	HasCopy bool
	// Emptied is set if a workload has started although the directory was emptied during its stop.
	Emptied Warning
}

// Contents describes the files that a location had at a stop.
type Contents struct {
	// Visible is set if it had entries other than dotfiles. It then counts as empty once it has only dotfiles.
	Visible bool
	// Names has some of the entries at its top, by which the files can be recognized after a move.
	Names Names
}

// Names is a list of file names that can be compared with ==. Its separator is the slash, which no name contains.
type Names string

// NamesOf returns a list as Names.
func NamesOf(list []string) Names { return Names(strings.Join(list, "/")) }

// List is the inverse of [NamesOf].
func (n Names) List() []string {
	return strings.FieldsFunc(string(n), func(r rune) bool { return r == '/' })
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
	stop struct{ found Contents }
	// miss: the application is held, because the data is gone.
	miss struct{}
	// release: the workloads have started, no longer mount the location, or may start without its data.
	release struct{}
	// moveAway: an edit is applied for which the owner has moved the files out of the location.
	moveAway struct{}
	// settle: no rollback can return to the revision from before that edit.
	settle struct{}

	// await and arrive set and clear the mark Awaited, and copied and use the mark HasCopy. warn sets or clears Emptied.
	await  struct{}
	arrive struct{}
	copied struct{}
	use    struct{}
	warn   struct{ warning Warning }
)

// next is the transition function. An event that the drawing at [State] does not show for a state changes nothing.
func (e Entry) next(happened event) Entry {
	switch happened := happened.(type) {
	case stop:
		// A second stop without a start must not take the dotfiles that a move has left for the data.
		if happened.found.Visible || !e.Contents.Visible {
			e.State, e.Contents = Stopped, happened.found
		}
	case miss:
		if e.State == Stopped {
			e.State = Missed
		}
	case release:
		if e.IsWatched() {
			e.State, e.Contents = Unwatched, Contents{}
		}
	case moveAway:
		if e.State == Unwatched {
			e.State = MovedAway
		}
	case settle:
		if e.State == MovedAway {
			e.State = Unwatched
		}
	case await:
		e.Awaited = true
	case arrive:
		e.Awaited = false
	case copied:
		e.HasCopy = true
	case use:
		e.HasCopy = false
	case warn:
		e.Emptied = happened.warning
	}
	return e
}
