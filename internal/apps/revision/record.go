// Package revision is the state machine of an application: its [Record], the pure function that chooses the
// next step ([Record.Next]), the transitions, and the [Store]. It calls no API and starts no goroutine.
//
//	a change that has passed its checks, from any state
//	     │ Apply
//	     ▼          Fail               RollBack
//	  OnTrial ◄──────────► Failed ────────────────► RollingBack
//	     │        Resume     │                           │ Finish
//	     │ Accept            │ Accept                    ▼
//	     └──────► Good ◄─────┘◄────────────────────── RolledBack
//	                           Forget, when the source changes
//
// Checking and Held describe a change that has not been applied, and leave the applied revision in its
// state. Paused and Stopped suspend the machine.
package revision

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	historyLength = 10
	// The backoff of the retries of a rolled-back revision.
	minRetry, maxRetry = 5 * time.Minute, 24 * time.Hour
)

// A State is the state of an application, or the outcome of a revision.
type State string

// The states.
const (
	Good        State = "Good"
	Checking    State = "Checking"
	Held        State = "Held"
	OnTrial     State = "OnTrial"
	Failed      State = "Failed"
	RollingBack State = "RollingBack"
	RolledBack  State = "RolledBack"
	Paused      State = "Paused"
	Stopped     State = "Stopped"
	// Replaced is the outcome of a revision whose trial another revision has continued.
	Replaced State = "Replaced"
)

// A Record is all that the node remembers of an application.
type Record struct {
	// Phase is the state of Active: Good, OnTrial, Failed or RollingBack.
	Phase State `json:"phase"`
	// Mode is Paused, Stopped or empty.
	Mode State `json:"mode,omitempty"`
	// StoppedWorkloads were stopped one by one. Mode is not empty while there are any.
	StoppedWorkloads []manifest.Key `json:"stoppedWorkloads,omitempty"`
	// PausedByOwner is set from "holdfast pause" until the whole application is resumed or started.
	PausedByOwner bool `json:"pausedByOwner,omitempty"`
	// StoppedData is where the workloads of Active had data when they were stopped, until they start again.
	StoppedData []poddata.Location `json:"stoppedData,omitempty"`
	// DownWorkloads had data at "holdfast down", and have not run since.
	DownWorkloads []manifest.Key `json:"downWorkloads,omitempty"`
	// KeptPlaces are those of the pods that a stop has ended while an edit was held. Other pods cannot take them.
	KeptPlaces workload.Places `json:"keptPlaces,omitempty"`
	// AwaitedVolumes are the empty volumes for which an edit has been held, and those that a rollback or a
	// finished move has left; see [datacheck.History.Awaited].
	AwaitedVolumes []poddata.Location `json:"awaitedStores,omitempty"`
	// Active is the applied revision. It is nil before the first.
	Active *Revision `json:"active"`
	// Trial is set while Phase is OnTrial or Failed. Fallback is then the last good revision, if there is one.
	Trial    *rollout.Trial `json:"trial,omitempty"`
	Fallback *Revision      `json:"fallback,omitempty"`
	// Rollback is set from a rollback until the source changes.
	Rollback *Rollback `json:"rollback,omitempty"`
	// ReturnedAt is when the last rollback was completed.
	ReturnedAt time.Time `json:"returnedAt,omitzero"`
	// RejectedImages has, for each tag, the digests that were rolled back since its last good update.
	RejectedImages map[string][]string `json:"rejectedImages,omitempty"`
	// UpdateFailure is set from a "holdfast update" that has failed until one succeeds.
	UpdateFailure *UpdateFailure `json:"updateFailure,omitempty"`
	// Listening are the workloads that accepted connections at the end of their last good trial.
	Listening []health.Object `json:"listening,omitempty"`
	// Repair is set from a pause until nothing is left of what kubectl has changed during it.
	Repair *Repair `json:"repair,omitempty"`
	// RemovedAt is when the application's files were removed, or zero if it has files.
	RemovedAt time.Time `json:"removedAt,omitzero"`
	// History has the latest revisions, the oldest first. Their documents are not parsed.
	History []*Revision `json:"history"`

	// Incomplete is set if a document could not be decrypted; see [Store.Load].
	Incomplete bool `json:"-"`
	// Received has, for each object that has moved here from another application, the newest revision at that
	// time. A rollback that far does not remove the object.
	Received map[string]int `json:"received,omitempty"`
	// Merges are the applications that have become part of this one, the oldest first.
	Merges []Merge `json:"merges,omitempty"`
	// Rename is the latest guess of that kind, or nil.
	Rename *Rename `json:"rename,omitempty"`
	// Imported are the tags that a local archive has moved since they were resolved.
	Imported []string `json:"imported,omitempty"`
	// Restarts has the last "kubectl rollout restart" of each workload, by the keys of [Pins].
	Restarts map[string]string `json:"restarts,omitempty"`
	// Reconfigurations are the changes of the application's ConfigMaps and Secrets that have not run yet.
	Reconfigurations []rollout.Reconfiguration `json:"reconfigurations,omitempty"`
}

// An UpdateFailure is an update of images that has left the application unchanged.
type UpdateFailure struct {
	// Since is when the updates began to fail, and Message is the latest cause.
	Since   time.Time `json:"since"`
	Message string    `json:"message"`
	// Images are those of the applied revision at that time. The failure says nothing about other images.
	Images []string `json:"images"`
}

// A Rename is the node's guess that new files continue an application whose own files were removed.
type Rename struct {
	// From is the name that the application had.
	From string `json:"from"`
	// Revision is the first revision of the new files, or 0 until they have been applied.
	Revision int `json:"revision,omitempty"`
}

// A Merge is the end of an application whose documents have all moved to another.
type Merge struct {
	Application string    `json:"application"`
	Time        time.Time `json:"time"`
	// ChangedAt is when that application was last changed, or zero if it was at its first revision.
	ChangedAt time.Time `json:"changedAt,omitzero"`
}

// A Repair is a pause, in which the owner may have changed objects with kubectl.
type Repair struct {
	Since time.Time `json:"since"`
	// Rescaled is set once the workloads that were scaled to zero have been started again.
	Rescaled bool `json:"rescaled,omitempty"`
}

// A Rollback says why an application is not at the version of its source.
type Rollback struct {
	// Source is the digest of the source, which is not applied again.
	Source string `json:"source"`
	// Number is the revision that was left. Failure is nil if only the owner has found fault with it.
	Number  int              `json:"number,omitempty"`
	Failure *rollout.Failure `json:"failure,omitempty"`
	// RetryAt is when that revision is tried again, or zero.
	RetryAt  time.Time `json:"retryAt,omitzero"`
	Attempts int       `json:"attempts,omitempty"`
}

// Apply makes next the active revision, and puts it on trial. next gets a number unless it is a retry
// or a restart.
func (r *Record) Apply(next *Revision, trial *rollout.Trial, now time.Time) {
	if r.Phase == RollingBack {
		r.ReturnedAt = now
	}
	switch {
	case r.IsRestarting():
		r.Fallback = r.Active
	case r.Phase == OnTrial:
		r.note(Replaced)
	case r.Phase != Failed && r.Active != nil:
		r.note(Good)
		r.Fallback = r.Active
	}

	if next.Number == 0 {
		next.Number = 1
		if n := len(r.History); n > 0 {
			next.Number = r.History[n-1].Number + 1
		}
		next.Time = now
		if r.Fallback != nil {
			next.Previous = r.Fallback.Number
		}
		if r.Rollback != nil {
			r.Rollback.RetryAt = time.Time{} // a retry would undo this revision's images
		}
	}
	r.Active = next
	r.Trial = trial
	r.enter(OnTrial)
}

// Awaited returns AwaitedVolumes, and the volumes from which the active revision has moved data. A revision that has
// failed may be undone without another move.
func (r *Record) Awaited() []poddata.Location {
	awaited := slices.Clip(r.AwaitedVolumes)
	if r.Active == nil || r.Phase == Failed {
		return awaited
	}
	for _, l := range r.Active.LeftBehind {
		if l.Moved && !slices.Contains(awaited, l.Data) {
			awaited = append(awaited, l.Data)
		}
	}
	return awaited
}

// IsRestarting reports whether the revision on trial is the last good one, whose pods were only replaced.
func (r *Record) IsRestarting() bool {
	return r.Fallback != nil && r.Fallback.Number == r.Active.Number
}

// IsRenaming reports whether the last good revision is still from before [Record.Rename]. A hold or a rollback then
// concerns an application that the owner may have meant to delete.
func (r *Record) IsRenaming() bool {
	return r.Rename != nil && (r.Rename.Revision == 0 || cmp.Or(r.Fallback, r.Active).Number < r.Rename.Revision)
}

// Works reports whether the active revision is good, or follows a good one and has not failed. r may be nil.
func (r *Record) Works() bool {
	return r != nil && (r.Phase == Good || (r.Phase == OnTrial && r.Fallback != nil))
}

// IsEquivalent reports whether another revision has the documents and images of the active one, which is good. A
// return to it would change nothing.
func (r *Record) IsEquivalent(other *Revision) bool {
	return r.Phase == Good && other.Number != r.Active.Number && other.Digest() == r.Active.Digest() && slices.Equal(other.Images, r.Active.Images)
}

// Accept makes the active revision the last good one.
func (r *Record) Accept() {
	if r.Rollback != nil && r.Rollback.Source == r.Active.Digest() && !r.IsRestarting() {
		r.Rollback = nil
	}
	if r.Fallback != nil {
		for tag := range movedTags(r.Fallback, r.Active) {
			r.setRejected(tag, nil)
		}
	}
	if r.Trial != nil {
		r.Listening = r.Trial.Listening(r.Listening)
	}
	r.Active.Adopted = nil
	r.Trial = nil
	r.Fallback = nil
	r.enter(Good)
}

// Fail records that the trial has failed.
func (r *Record) Fail() { r.enter(Failed) }

// Resume continues a failed trial whose workloads have recovered.
func (r *Record) Resume() { r.enter(OnTrial) }

// RollBack returns from a failed revision to restored, which is made from Fallback.
func (r *Record) RollBack(restored *Revision, now time.Time) {
	rollback := &Rollback{Source: r.Active.Digest(), Attempts: 1}
	if r.Rollback != nil {
		// The failed revision was a retry, or new images for an application that was rolled back already.
		rollback.Source = r.Rollback.Source
		rollback.Attempts = r.Rollback.Attempts + 1
	}
	if r.Trial.Seamless {
		rollback.RetryAt = now.Add(retry.Backoff(rollback.Attempts, minRetry, maxRetry))
	}
	r.leave(restored, rollback)
}

// Revert returns to restored at the owner's request, until the source no longer has the digest source.
func (r *Record) Revert(restored *Revision, source string) {
	leavesOtherFiles := r.Active.Digest() != source
	r.leave(restored, &Rollback{Source: source})
	// The source is what runs now, so there is no change to hold back, unless the owner has left an update of its images.
	if restored.Digest() == source && (leavesOtherFiles || restored.Number == r.History[len(r.History)-1].Number) {
		r.Rollback = nil
	}
}

func (r *Record) leave(restored *Revision, rollback *Rollback) {
	rollback.Number = r.Active.Number
	if r.Trial != nil {
		rollback.Failure = r.Trial.Failure
		r.note(RolledBack)
	} else {
		r.note(Good)
	}

	r.RejectImages(r.Active, restored)
	r.Phase = RollingBack
	r.Active = restored
	r.Rollback = rollback
	r.Trial = nil
	r.Fallback = nil
}

// Finish records that a rollback has been applied.
func (r *Record) Finish(now time.Time) {
	r.ReturnedAt = now
	r.Active.Adopted = nil
	r.Phase = Good
}

// Merge records that another application has become part of this one. It forgets the merges that are older than
// the history.
func (r *Record) Merge(name string, other *Record, now time.Time) {
	merge := Merge{Application: name, Time: now}
	if other.Active.Number > 1 {
		merge.ChangedAt = other.Active.Time
	}
	r.Merges = slices.DeleteFunc(slices.Clone(r.Merges), func(m Merge) bool { return m.Application == name || m.Time.Before(r.History[0].Time) })
	r.Merges = append(r.Merges, merge)
}

// Forget ends the hold of a rollback.
func (r *Record) Forget() { r.Rollback = nil }

func (r *Record) enter(phase State) {
	r.Phase = phase
	r.note(phase)
}

// note updates the active revision's entry in the history. The last good revision is never pushed out.
func (r *Record) note(outcome State) {
	entry := r.Active.unparsed()
	entry.Outcome = outcome
	entry.Message = ""
	if r.IsRestarting() {
		entry.Outcome = Good // it has passed the trial that counts for the history
	}
	if r.Trial != nil && r.Trial.Failure != nil {
		entry.Message = r.Trial.Failure.Message
	}

	r.History = slices.DeleteFunc(slices.Clone(r.History), func(old *Revision) bool { return old.Number == entry.Number })
	r.History = append(r.History, entry)
	slices.SortFunc(r.History, func(a, b *Revision) int { return a.Number - b.Number })
	if len(r.History) > historyLength {
		oldest := slices.IndexFunc(r.History, func(old *Revision) bool {
			return old != entry && (r.Fallback == nil || old.Number != r.Fallback.Number)
		})
		r.History = slices.Delete(r.History, oldest, oldest+1)
	}
}

// Numbered returns a revision of the history, or nil.
func (r *Record) Numbered(number int) *Revision {
	for _, entry := range r.History {
		if entry.Number == number {
			return entry
		}
	}
	return nil
}

// WasGood reports whether the history has a good revision with the documents and values of source.
func (r *Record) WasGood(source *Revision) bool {
	digest := source.Digest()
	return slices.ContainsFunc(r.History, func(entry *Revision) bool { return entry.Outcome == Good && entry.Digest() == digest })
}

// Rejected returns the digests of a release that were rolled back, and were in no good revision.
func (r *Record) Rejected(release string) []string {
	var rolledBack, good []string
	for _, entry := range r.History {
		switch digest, ok := entry.Charts[release]; {
		case ok && entry.Outcome == RolledBack:
			rolledBack = append(rolledBack, digest)
		case ok && entry.Outcome == Good:
			good = append(good, digest)
		}
	}
	return slices.DeleteFunc(rolledBack, func(digest string) bool { return slices.Contains(good, digest) })
}
