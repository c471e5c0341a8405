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

// Found has the locations at which a stop has found data, each with its [Entry.Entries].
type Found map[poddata.Location]int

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

// Activate returns the table once a revision with the given objects is active.
func (t Table) Activate(objects []manifest.Document) Table {
	mounted := mountedBy(objects...)
	return t.ReleaseIf(func(l poddata.Location) bool { return !mounted.Has(l) })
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

// Emptied returns the sorted locations that have the mark Emptied.
func (t Table) Emptied() []poddata.Location {
	return t.where(func(_ poddata.Location, e Entry) bool { return e.WasEmptied() })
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
