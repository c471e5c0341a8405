package datastate

import (
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A Move is the copy of one volume by "holdfast start --move-data". It is recorded from the stop of the application
// until a revision runs again, because the copy is valid only while nothing writes its source.
type Move struct {
	From poddata.Location `json:"from"`
	To   poddata.Location `json:"to"`
	// Done is set once the copy is complete and in place. A repeated command does not copy the volume again.
	Done bool `json:"done,omitempty"`
}

// Moves are the copies of one command. No two have the same destination. Checks share the slice, so it is never changed.
type Moves []Move

// Has reports whether a location is the destination of a move.
func (all Moves) Has(to poddata.Location) bool {
	return slices.ContainsFunc(all, func(m Move) bool { return m.To == to })
}

// IsDone reports whether one location has been copied to another, also as a part of a larger copy.
func (all Moves) IsDone(from, to poddata.Location) bool {
	return slices.ContainsFunc(all, func(m Move) bool {
		return m.Done && m.From.Contains(from) && m.To.Join(strings.TrimPrefix(string(from), string(m.From))) == to
	})
}

// Finish returns the moves once the copy to a location is in place.
func (all Moves) Finish(to poddata.Location) Moves {
	next := slices.Clone(all)
	for i, m := range next {
		next[i].Done = m.Done || m.To == to
	}
	return next
}
