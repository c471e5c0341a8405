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
//
// # Example
//
// The web server shop runs the image shop:1. Its owner edits the file to shop:2, which crashes, and then to shop:3.
//
//	event                        step      Phase        Active  Fallback  Rollback  the owner sees
//	shop:1 runs                            Good         1                           Good
//	the file names shop:2        Check     Good         1                           Checking
//	the pull fails               Check     Good         1                           Held
//	the pull succeeds            Apply     OnTrial      2       1                   OnTrial
//	the new pod keeps crashing   Fail      Failed       2       1                   RollingBack
//	revision 1 passes its check  RollBack  RollingBack  1                 of 2      RollingBack
//	revision 1 is in the API     Finish    Good         1                 of 2      RolledBack
//	the file names shop:3        Forget    Good         1                           Checking
//	the checks pass              Apply     OnTrial      3       1                   OnTrial
//	it is ready for a minute     Accept    Good         3                           Good
//
// While Rollback is set, the file still names shop:2. Rollback has the digest of that file, so the difference from
// revision 1 does not count as a new edit. If shop:2 had started on a volume, it might have changed the data. The
// machine would then stay at Failed, and the owner would see that; see [Record.Obstacle].
package revision

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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

// A Record is all that the node remembers of an application. The package's example shows the fields of the first
// group. Package datastate explains those for data.
type Record struct {
	// Phase is the state of Active: Good, OnTrial, Failed or RollingBack.
	Phase State `json:"phase"`
	// Active is the revision that the node keeps in the API. It is nil until the first has been applied.
	Active *Revision `json:"active"`
	// Trial watches the pods of Active, and Fallback is the last good revision, to which a rollback would return. Both
	// are set only while Phase is OnTrial or Failed, and a first revision has no Fallback.
	Trial    *rollout.Trial `json:"trial,omitempty"`
	Fallback *Revision      `json:"fallback,omitempty"`
	// Rollback is set while the files still have the version that was rolled back, so that it is not applied again.
	Rollback *Rollback `json:"rollback,omitempty"`
	// History has the latest revisions with their outcomes, the oldest first. Their documents are not parsed.
	History []*Revision `json:"history"`
	// ReturnedAt is when the last rollback was completed. A container that started before then ran the failed
	// revision, so its crashes say nothing about Active.
	ReturnedAt time.Time `json:"returnedAt,omitzero"`
	// Listening are the workloads that accepted connections when they were last found good. Their next version must
	// accept connections too, even if they are down at the time of the edit.
	Listening []health.Object `json:"listening,omitempty"`
	// Reconfigurations are the workloads whose ConfigMaps or Secrets an edit has changed, and that still have a pod
	// with the old values.
	Reconfigurations []rollout.Reconfiguration `json:"reconfigurations,omitempty"`

	// The fields below say what the owner's commands have done.

	// Mode is Stopped after "holdfast stop shop", and Paused after "holdfast pause shop" or the stop of a single
	// workload. Otherwise it is empty.
	Mode State `json:"mode,omitempty"`
	// StoppedWorkloads were stopped one by one, as by "holdfast stop shop/redis". Mode is not empty while there are any.
	StoppedWorkloads []manifest.Key `json:"stoppedWorkloads,omitempty"`
	// PausedByOwner is set by "holdfast pause". The start of the last stopped workload then leaves the application paused.
	PausedByOwner bool `json:"pausedByOwner,omitempty"`
	// Repair is set when the application is paused. After the resume, the node reapplies the manifests and restores
	// workloads that were scaled to zero. It warns of other fields that kubectl set during the pause, and clears Repair
	// when none remain.
	Repair *Repair `json:"repair,omitempty"`
	// KeptPlaces are the CPU and memory that the application's pods had, if it was stopped while an edit was held. The
	// owner is then probably copying data. The scheduler counts them as used, so that the pods fit again afterwards.
	KeptPlaces workload.Places `json:"keptPlaces,omitempty"`

	// The fields below protect data.

	// Data has the state of the application's claims and directories. The [Store] saves it as [datastate.Stored].
	Data datastate.Table `json:"-"`
	// StoppedBoot is the host's boot ID at the last stop. After a reboot, the directories in /tmp and /var/tmp no longer count.
	StoppedBoot string `json:"stoppedBoot,omitempty"`
	// DownWorkloads are the workloads that may have had data at "holdfast down". They still exist in the API, unlike
	// after a stop, so the kubelet holds their pods until that data has been checked.
	DownWorkloads []manifest.Key `json:"downWorkloads,omitempty"`
	// Moves is as in [datacheck.History]. It ends when a workload may run again.
	Moves datastate.Moves `json:"moves,omitempty"`
	// StoppedForMove are the other applications that "holdfast start --move-data" has stopped. They start with this one.
	StoppedForMove []string `json:"stoppedForMove,omitempty"`
	// ImageData is the data that this command has taken out of VOLUMEs. The active revision must not start without it.
	ImageData []datacheck.ImageData `json:"imageData,omitempty"`

	// The fields below concern images.

	// RejectedImages has, for each tag, the digests that were rolled back since its last good update. If shop:latest
	// still names such a digest, an edit or a nightly update keeps the image that runs. It has the versions of a chart
	// in the same way, under its [ChartTag].
	RejectedImages map[string][]string `json:"rejectedImages,omitempty"`
	// Imported are the tags for which an image has been loaded from an archive, and has not become a revision yet.
	Imported []string `json:"imported,omitempty"`
	// Restarts maps each workload, keyed as in [Pins], to the time of the last "kubectl rollout restart" that the node
	// has handled. Another time in the pod template makes the node resolve the tags again, unless the manifest sets it.
	Restarts map[string]string `json:"restarts,omitempty"`
	// UpdateFailure is set from a "holdfast update" that has failed until one succeeds.
	UpdateFailure *UpdateFailure `json:"updateFailure,omitempty"`

	// The fields below follow the application's files.

	// Received has the objects whose documents the owner has moved here from another application, each with the newest
	// revision at that time. Revisions up to that number do not have the object, but a rollback must not delete it.
	Received map[string]int `json:"received,omitempty"`
	// Merges are the applications whose files have all moved into this one, the oldest first.
	Merges []Merge `json:"merges,omitempty"`
	// Rename is set if the node has guessed that the present files are those of a renamed application.
	Rename *Rename `json:"rename,omitempty"`
	// RemovedAt is when the files were removed, or zero if there are files. The record outlives them for some minutes.
	RemovedAt time.Time `json:"removedAt,omitzero"`
	// Incomplete is set if a document could not be decrypted; see [Store.Load].
	Incomplete bool `json:"-"`
}

// An UpdateFailure is an update of images that has left the application unchanged.
type UpdateFailure struct {
	// Since is when the updates began to fail, and Message is the latest cause.
	Since   time.Time `json:"since"`
	Message string    `json:"message"`
	// Object is what Message is about, and Hint is its remedy. Each may be empty.
	Object health.Object    `json:"object,omitzero"`
	Hint   shellword.Remedy `json:"hint,omitempty"`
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
	return r.Phase == Good && other.Number != r.Active.Number && other.Digest() == r.Active.Digest() &&
		slices.Equal(other.Images, r.Active.Images) && maps.Equal(other.Charts, r.Active.Charts)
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
		i := r.mostDispensable()
		r.History = slices.Delete(r.History, i, i+1)
	}
}

// mostDispensable returns the index of the entry that leaves a full history: a repetition if there is one, or else the
// oldest entry. So "kubectl rollout restart", which a limited user can run, does not push out the owner's revisions.
func (r *Record) mostDispensable() int {
	isInUse := func(entry *Revision) bool {
		return entry.Number == r.Active.Number || (r.Fallback != nil && entry.Number == r.Fallback.Number)
	}
	// The newest entry stays, because the next number follows from it.
	for i, entry := range r.History[:len(r.History)-1] {
		if !isInUse(entry) && entry.Number != r.Active.Previous && r.isRepetition(i) {
			return i
		}
	}
	return slices.IndexFunc(r.History, func(entry *Revision) bool { return !isInUse(entry) })
}

// isRepetition reports whether an entry of the history has changed no file, and an earlier entry has its files, images
// and outcome.
func (r *Record) isRepetition(i int) bool {
	entry := r.History[i]
	digest := entry.Digest()
	return i > 0 && r.History[i-1].Digest() == digest && slices.ContainsFunc(r.History[:i], func(earlier *Revision) bool {
		return earlier.Outcome == entry.Outcome && maps.EqualFunc(earlier.Pins, entry.Pins, maps.Equal) &&
			maps.Equal(earlier.Charts, entry.Charts) && earlier.Digest() == digest
	})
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
