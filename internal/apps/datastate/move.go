package datastate

import (
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A Move is the copy of one volume. It is recorded from the stop of the application until a revision runs again,
// because the copy is valid only while nothing writes its source.
type Move struct {
	From poddata.Location `json:"from"`
	To   poddata.Location `json:"to"`
	// Done is set once "holdfast start --move-data" has put the copy in place. That counts only for a filesystem on
	// a device, whose files the node cannot compare.
	Done bool `json:"done,omitempty"`
	// Verified is set if another application has made the same move, and its comparison has found the places equal.
	// That application writes to the new place since, so a second comparison would fail.
	Verified bool `json:"verified,omitempty"`
}

// Moves are the copies since a stop. Checks share the slice, so it is never changed.
type Moves []Move

// Has reports whether a location is the destination of a move.
func (all Moves) Has(to poddata.Location) bool {
	return slices.ContainsFunc(all, func(m Move) bool { return m.To == to })
}

// IsDone reports whether the command has copied one location to another.
func (all Moves) IsDone(from, to poddata.Location) bool {
	return slices.ContainsFunc(all, func(m Move) bool { return m.Done && m.includes(from, to) })
}

// IsVerified is IsDone for [Move.Verified].
func (all Moves) IsVerified(from, to poddata.Location) bool {
	return slices.ContainsFunc(all, func(m Move) bool { return m.Verified && m.includes(from, to) })
}

// includes reports whether a copy is m, or a part of it.
func (m Move) includes(from, to poddata.Location) bool {
	return m.From.Contains(from) && m.To.Join(strings.TrimPrefix(string(from), string(m.From))) == to
}

// Finish returns the moves once the copy to a location is in place.
func (all Moves) Finish(to poddata.Location) Moves {
	next := slices.Clone(all)
	for i, m := range next {
		next[i].Done = m.Done || m.To == to
	}
	return next
}
