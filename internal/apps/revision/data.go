package revision

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
)

// This file keeps [Record.Data] in step with the revisions.

// DataHistory returns what the checks of an edit need to know of the application's data.
func (r *Record) DataHistory(application string) datacheck.History {
	h := datacheck.History{Application: application, Table: r.Data, Awaited: r.Awaited(), Down: r.DownWorkloads, HasFailed: r.Phase == Failed}
	h.Moves = r.Moves
	h.StartedByOwner = r.StartedByOwner
	h.StoppedAt = r.StoppedAt
	h.NeverWorked = h.HasFailed && r.Fallback == nil
	if r.Active != nil {
		h.LeftBehind = r.Active.LeftBehind
	}
	return h
}

// Awaited returns [datacheck.History.Awaited]: the locations that the table awaits, and those from which the active
// revision has moved data. If that revision has crashed or failed before it served any data, the old volume is still the
// one that worked, so the owner may return to it.
func (r *Record) Awaited() []poddata.Location {
	hasNeverWorked := r.Trial != nil && !r.Trial.HasServedData && (r.Phase == Failed || r.Trial.Crashed)
	if r.Active == nil || hasNeverWorked {
		return r.Data.Awaited()
	}
	return r.Data.Await(r.Active.movedFrom()).Awaited()
}

// NoteAwaited records the result [datacheck.Result.Awaited] of a check, apart from what follows from the revision.
func (r *Record) NoteAwaited(locations []poddata.Location) {
	if r.Active != nil {
		locations = slices.DeleteFunc(slices.Clone(locations), r.Active.hasMovedFrom)
	}
	r.Data = r.Data.Await(locations)
}

func (r *Revision) hasMovedFrom(l poddata.Location) bool { return slices.Contains(r.movedFrom(), l) }

// movedFrom returns the locations whose data has been copied or moved for the revision, or for a recent one.
func (r *Revision) movedFrom() (locations []poddata.Location) {
	for _, l := range r.LeftBehind {
		if l.Moved {
			locations = append(locations, l.Data)
		}
	}
	return locations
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

// BeginMoves records the copies of "holdfast start --move-data". Their destinations are awaited, so that a start
// applies the edit only once all are done.
func (r *Record) BeginMoves(moves datastate.Moves) {
	r.Moves = moves
	for _, m := range moves {
		r.Data = r.Data.Await([]poddata.Location{m.To})
	}
}

// NoteBoot releases the data that a reboot since the stop may have erased.
func (r *Record) NoteBoot(boot string) {
	if r.StoppedBoot != "" && r.StoppedBoot != boot {
		r.Data = r.Data.ReleaseIf(datacheck.IsTemporary)
	}
}

// NoteEdit records what an edit does to the data. It must precede [Record.Apply].
func (r *Record) NoteEdit(e rollout.Edit, found datacheck.Result) {
	if r.Fallback == nil {
		r.Data = r.Data.Settle()
	}
	if r.Active != nil && slices.ContainsFunc(datacheck.Targets(e), r.Active.hasMovedFrom) {
		r.NoteRollback(e) // The edit undoes a move.
	}
	r.Data = r.Data.Activate(e.After, found.MovedAway...).NoteCopies(found.Copies...)
}

// NoteRollback is NoteEdit for a rollback. The volumes that it leaves will lack what the restored revision writes, so
// they are unfinished copies again.
func (r *Record) NoteRollback(e rollout.Edit) {
	left := datacheck.Targets(rollout.Edit{Before: e.After, After: e.Before})
	r.Data = r.Data.Await(left).Activate(e.After)
}

// ReviewData ends the warnings that have expired, and the moves whose edit is applied. objects are those of the active
// revision.
func (r *Record) ReviewData(f Facts, objects []manifest.Document) {
	if r.Active == nil {
		return
	}
	if r.Phase == Good {
		r.Data = r.Data.Await(r.Active.movedFrom()) // The mark outlasts the warnings.
		r.Data = r.Data.Use(objects)
	}
	if r.Active.Digest() == f.Source {
		r.Data = r.Data.Arrive(objects)
	}

	hasExpired := func(l datacheck.LeftBehind) bool { return l.HasExpired(f.Now, r.Phase == Good, objects) }
	r.Active.LeftBehind = slices.DeleteFunc(slices.Clone(r.Active.LeftBehind), hasExpired) // Running checks share the slice.
	r.Data = r.Data.EndWarnings(func(w datastate.Warning) bool {
		return hasExpired(datacheck.LeftBehind{Workload: w.Workload, Since: w.Since})
	})
}
