package revision

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// This file keeps [Record.Data] in step with the revisions.

// DataHistory returns what the checks of an edit need to know of the application's data.
func (r *Record) DataHistory(application string) datacheck.History {
	h := datacheck.History{Application: application, Table: r.Data, Down: r.DownWorkloads, Moves: r.Moves, ImageData: r.ImageData}
	h.MayBeUnrelated = r.Rename != nil && r.Rename.Revision == 0
	if r.Active != nil {
		h.LeftBehind = r.Active.LeftBehind
	}
	return h
}

// HasNewValue reports whether some documents give an annotation a value that no revision in the history has had. So
// the undo of an edit brings no earlier request back.
func (r *Record) HasNewValue(annotation string, docs []manifest.Document) bool {
	var earlier []manifest.Document
	for _, entry := range r.History {
		earlier = append(earlier, entry.Documents...)
	}
	return rollout.HasNewValue(annotation, docs, earlier)
}

// MayBeEdited reports whether the files have a change that is not applied, or cannot be read.
func (r *Record) MayBeEdited(f Facts) bool {
	f.Requested = NoChange
	return f.Source == "" || r.Change(f) == Edited
}

// NoteStop records where some workloads have data at their stop. boot is the host's boot ID.
func (r *Record) NoteStop(found datastate.Found, boot string) {
	r.Data = r.Data.Stop(found)
	r.StoppedBoot = boot
}

// NoteBoot releases the data that a reboot since the stop may have erased.
func (r *Record) NoteBoot(boot string) {
	if r.StoppedBoot != "" && r.StoppedBoot != boot {
		r.Data = r.Data.ReleaseIf(datacheck.IsTemporary)
	}
}

// ReviewData ends the warnings that have expired. objects are those of the active revision.
func (r *Record) ReviewData(f Facts, objects []manifest.Document) {
	if r.Active == nil {
		return
	}
	hasExpired := func(l datacheck.LeftBehind) bool { return l.HasExpired(f.Now, r.Phase == Good, objects) }
	r.Active.LeftBehind = slices.DeleteFunc(slices.Clone(r.Active.LeftBehind), hasExpired) // Running checks share the slice.
	r.Data = r.Data.EndWarnings(func(w datastate.Warning) bool {
		return hasExpired(datacheck.LeftBehind{Workload: w.Workload, Since: w.Since})
	})
}
