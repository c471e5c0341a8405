package datastate

import (
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// A Table has the entries of an application that are not zero. It may be nil. No method changes a table, so checks
// that run in the background can share it.
type Table map[poddata.Location]Entry

// Found has the locations at which a stop has found data.
type Found map[poddata.Location]Contents

// Stop returns the table after some workloads have stopped.
func (t Table) Stop(found Found) Table {
	return t.update(slices.Collect(maps.Keys(found)), func(l poddata.Location) event { return stop{found[l]} })
}

// Release returns the table after a start of the whole application, or once the owner has given its data up.
func (t Table) Release() Table { return t.after(release{}, t.Watched()) }

// ReleaseIf is Release for the watched locations that match.
func (t Table) ReleaseIf(matches func(poddata.Location) bool) Table {
	return t.after(release{}, t.where(func(l poddata.Location, e Entry) bool { return e.IsWatched() && matches(l) }))
}

// Activate returns the table once a revision with the given objects is active. movedAway are the locations out of
// which the owner has moved the files for that revision.
func (t Table) Activate(objects []manifest.Document, movedAway ...poddata.Location) Table {
	mounted := mountedBy(objects...)
	return t.ReleaseIf(func(l poddata.Location) bool { return !mounted.Has(l) }).after(moveAway{}, movedAway)
}

// Settle returns the table once no rollback can undo the earlier edits.
func (t Table) Settle() Table { return t.after(settle{}, t.in(MovedAway)) }

// MovedFrom returns a location of the last good revision whose files the owner has moved away, or "".
func (t Table) MovedFrom(good, active []manifest.Document) poddata.Location {
	left := mountedBy(good...).Difference(mountedBy(active...))
	for _, l := range t.in(MovedAway) {
		if left.Has(l) {
			return l
		}
	}
	return ""
}

// Await returns the table in which some more locations are awaited.
func (t Table) Await(locations []poddata.Location) Table { return t.after(await{}, locations) }

// NoteCopies returns the table in which some more locations have the mark HasCopy.
func (t Table) NoteCopies(locations ...poddata.Location) Table { return t.after(copied{}, locations) }

// Use returns the table once a revision with the given objects is good. Its locations have data that no other has.
func (t Table) Use(objects []manifest.Document) Table {
	copies := t.copies()
	if len(copies) == 0 {
		return t
	}
	return t.after(use{}, mountedBy(objects...).Intersection(sets.New(copies...)).UnsortedList())
}

// Arrive returns the table once the objects that the files define are applied, which ends the moves to their
// locations. The other locations stay awaited: after a rollback or an undo the owner may make the same move again, and
// the copy from the first attempt is then outdated. So does the old copy after a move to its parent or subdirectory.
func (t Table) Arrive(objects []manifest.Document) Table {
	awaited := t.Awaited()
	if len(awaited) == 0 {
		return t
	}
	mounted := mountedBy(objects...)
	arrived := poddata.Directories{}.Shared(awaited, mounted.UnsortedList())
	return t.after(arrive{}, slices.DeleteFunc(arrived, func(l poddata.Location) bool { return t[l].HasCopy && !mounted.Has(l) }))
}

// EndWarnings returns the table without the warnings that match.
func (t Table) EndWarnings(matches func(Warning) bool) Table {
	return t.after(warn{}, t.where(func(_ poddata.Location, e Entry) bool { return e.WasEmptied() && matches(e.Emptied) }))
}

// Watched returns the sorted locations that are Stopped or Missed.
func (t Table) Watched() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.IsWatched() })
}

// IsWatching reports whether a start must check the data of any location.
func (t Table) IsWatching() bool { return len(t.Watched()) > 0 }

// Visible returns the sorted locations that have [Contents.Visible].
func (t Table) Visible() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.Contents.Visible })
}

// Awaited returns the sorted locations that have the mark Awaited.
func (t Table) Awaited() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.Awaited })
}

// Emptied returns the sorted locations that have the mark Emptied.
func (t Table) Emptied() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.WasEmptied() })
}

func (t Table) copies() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.HasCopy })
}

func (t Table) in(state State) []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.State == state })
}

func (t Table) where(matches func(poddata.Location, Entry) bool) (locations []poddata.Location) {
	for l, e := range t {
		if matches(l, e) {
			locations = append(locations, l)
		}
	}
	slices.Sort(locations)
	return locations
}

// after returns the table after the same event at some locations.
func (t Table) after(happened event, locations []poddata.Location) Table {
	return t.update(locations, func(poddata.Location) event { return happened })
}

// update returns the table after an event at each of some locations.
func (t Table) update(locations []poddata.Location, eventAt func(poddata.Location) event) Table {
	if len(locations) == 0 {
		return t
	}

	next := Table{}
	maps.Copy(next, t)
	for _, l := range locations {
		next[l] = next[l].next(eventAt(l))
		if next[l] == (Entry{}) {
			delete(next, l)
		}
	}
	return next
}

// mountedBy returns the locations that the pods of some documents mount.
func mountedBy(docs ...manifest.Document) sets.Set[poddata.Location] {
	locations := sets.New[poddata.Location]()
	for _, m := range rollout.MountsOf(docs...) {
		locations.Insert(m.Location)
	}
	return locations.Delete("")
}

// UserOf returns the first of the objects that mounts a location.
func UserOf(objects []manifest.Document, l poddata.Location) (user manifest.Key, ok bool) {
	for _, d := range objects {
		if mountedBy(d).Has(l) {
			return d.Key, true
		}
	}
	return manifest.Key{}, false
}
