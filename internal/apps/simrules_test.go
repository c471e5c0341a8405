package apps

import (
	"cmp"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// A ledger is the simulation's own account of an application, against which it checks each saved record.
// The numbered rules are those of docs/change/edits.md.
type ledger struct {
	// record is the last one saved, and appliedAt is when its revision became active.
	record    *revision.Record
	appliedAt time.Time
	// lastFailedStart is when the latest run began that has crashed, found no image, or was rejected.
	lastFailedStart time.Time
	// proved is the latest revision that has passed or was restored, and beforeChange what that was at the last change.
	proved, beforeChange *revision.Revision
	// wasFailing is set if proved was in a crash loop when it was left, and migrated if a newer version has
	// run on the data since.
	wasFailing, migrated bool
	// rolledBack is the digest that the last rollback has given up.
	rolledBack string
	// leftData is set once an edit has given the application an empty volume in a way that is not held.
	leftData bool
	// writes counts the records that the program has written.
	writes int
	// isPausedByOwner is set from "holdfast pause" until a command for the whole application may have ended that.
	isPausedByOwner bool
}

func (a *simApp) digestOf(r *revision.Revision) string {
	return r.Pins["Deployment/default/"+a.name][a.tag]
}

func argsOf(r *revision.Revision) []string {
	pod, _ := r.Documents[len(r.Documents)-1].Pod()
	return pod.Spec.Containers[0].Args
}

func replicasOf(r *revision.Revision) int32 {
	return *r.Documents[len(r.Documents)-1].Object.(*appsv1.Deployment).Spec.Replicas
}

// onStart notes the start of a container.
func (a *simApp) onStart(p *simPod) {
	args := p.Spec.Containers[0].Args
	a.logf("pod %s starts %v, build %d, MODE=%s", p.Name, args, slices.Index(a.images, p.image)+1, a.config.Data["MODE"])
	if a.w.host != nil {
		a.narrateStart(p)
	} else {
		a.checkStartsWithData(p)
		a.checkHasRecords(p)
		if a.writesAtStart {
			a.writeFrom(p)
		}
	}
	if a.stateful && a.proved != nil && a.record.Active.Number != a.proved.Number {
		isActive := slices.Equal(args, argsOf(a.record.Active)) && p.image.digest == a.digestOf(a.record.Active)
		isProved := slices.Equal(args, argsOf(a.proved)) && p.image.digest == a.digestOf(a.proved)
		a.migrated = a.migrated || (isActive && !isProved)
	}
}

// onSave checks the step from the last saved record to the next.
func (a *simApp) onSave(r *revision.Record) {
	old := cmp.Or(a.record, r)
	a.record = r
	a.require(r.Mode != "" || !a.isPausedByOwner, "only a command for the whole application ends the owner's pause")
	moved := old.Active.Number != r.Active.Number
	if moved || old.Phase != r.Phase {
		a.logf("revision %d is %s", r.Active.Number, r.Phase)
		a.require(r.Mode == "" || a.command == "rollback", "a paused or stopped application is left alone")
	}

	// One round can accept a revision and apply the next.
	if entry := r.Numbered(old.Active.Number); old.Trial != nil && !old.IsRestarting() && entry != nil && entry.Outcome == revision.Good {
		old.Active.Pins = entry.Pins // that round may also have learnt them
		a.checkAcceptance(old.Active)
	}
	switch {
	case moved && r.Trial == nil && old.Numbered(r.Active.Number) != nil:
		a.checkRollback(old, r)
	case moved:
		a.checkChange(old, r)
	case r.Phase == revision.Failed && old.Phase != revision.Failed:
		a.checkFailure()
	}
	if moved && a.w.host == nil {
		a.checkLeftBehind(old.Active, r.Active)
	}
	if moved {
		a.appliedAt = time.Now()
	}
	if r.Trial == nil {
		a.prove(r.Active)
	}
}

func (a *simApp) prove(r *revision.Revision) {
	a.proved = r
	a.wasFailing = false
	a.migrated = false
}

func (a *simApp) checkAcceptance(r *revision.Revision) {
	image := a.image(a.digestOf(r))
	pod, _ := r.Documents[len(r.Documents)-1].Pod()
	a.require(pod.Spec.RuntimeClassName == nil || replicasOf(r) == 0, "rule 3: a revision whose pods are rejected is never good")
	canWork := argsOf(r)[0] != wrong && (image == nil || !image.broken)
	// Without a probe, a container counts as ready until it crashes. Without a replica, nothing can fail.
	a.require(canWork || a.stateful || replicasOf(r) == 0, "rule 3: a revision that cannot work is never good")
	if a.proved != nil && a.digestOf(a.proved) != a.digestOf(r) {
		a.rolledBack = ""
	}
	a.prove(r)
}

func (a *simApp) checkFailure() {
	a.require(!a.lastFailedStart.Before(a.appliedAt), "rule 5: a revision is judged only by containers that started under it")
}

func (a *simApp) checkChange(old, r *revision.Record) {
	from, to := a.digestOf(old.Active), a.digestOf(r.Active)
	if old.Numbered(r.Active.Number) != nil {
		a.require(!a.stateful, "rule 6: a retry puts no data at risk")
	} else {
		if to != from && to != "" && a.command != "update" {
			a.require(to != a.rolledBack || a.files.retry > 0, "rule 2: an image that was rolled back returns only by name")
			a.require(a.followsTag() || a.command == "update all" || (to == a.digestOf(a.proved) && !a.migrated), "rule 2: only the policy Always lets an edit move a tag")
		}
		if r.Active.Digest() != old.Active.Digest() {
			source := revision.Revision{Documents: a.documents()}
			a.require(r.Active.Digest() == source.Digest(), "rule 1: a revision has all of the application's files")
			a.require(!a.invalid, "rule 4: an invalid file holds its application")
		}
	}

	if old.Phase == revision.Good && len(a.pods) == 1 {
		p := a.pods[0]
		// The margin excludes the runs from before a rollback had reached the API.
		a.wasFailing = p.doomed && p.crashes > 2 && a.lastFailedStart.Sub(a.appliedAt) > time.Minute && a.lastFailedStart.After(r.ReturnedAt) && to != ""
		if old.Repair != nil && p.CreationTimestamp.After(old.Repair.Since.Add(-time.Second)) {
			a.wasFailing = false // the pod may run what kubectl has set
		}
	}
	a.beforeChange = a.proved
}

func (a *simApp) checkRollback(old, r *revision.Record) {
	if left := a.digestOf(old.Active); left != a.digestOf(r.Active) && a.digestOf(r.Active) != "" {
		a.rolledBack = left
	}
	if a.command == "rollback" {
		return
	}

	a.checkFailure()
	a.require(r.Active.Digest() == a.proved.Digest() && a.digestOf(r.Active) == a.digestOf(a.proved), "rule 5: a rollback restores the last good revision")
	a.require(!a.wasFailing, "rule 5: the node does not return to a revision that was failing")
	if a.policy != rollout.Always {
		a.require(!a.migrated, "rule 5: no old version starts on migrated data")
		a.require(a.w.automatic && a.policy != rollout.Never, "rule 5: the owner can forbid rollbacks")
	}
}

// checkRecordNamesWhatRuns compares the pod that serves with the applied revision.
func (a *simApp) checkRecordNamesWhatRuns() {
	p, active := a.serving(), a.record.Active
	a.require(p != nil && p.image.digest == a.digestOf(active) && slices.Equal(p.Spec.Containers[0].Args, argsOf(active)), "rule 2: the record names what runs")
}

// checkProgress checks an application that has been left alone for longPause.
func (a *simApp) checkProgress() {
	r := a.record
	if r.Mode != "" || time.Since(a.appliedAt) < longPause/2 {
		return
	}
	a.require(a.state() != revision.Checking && r.Phase != revision.RollingBack, "checks and rollbacks end")
	a.checkHoldHasCause()
	if r.Fallback == nil || r.IsRestarting() || r.Trial.FailedBefore() {
		return
	}
	mayReturn := a.policy == rollout.Always || (a.policy == rollout.IfSafe && a.w.automatic && !a.stateful)
	hasMoved := datacheck.SwitchesData(rollout.Edit{Before: r.Active.Documents, After: r.Fallback.Documents})
	a.require(r.Phase != revision.Failed || !mayReturn || hasMoved || a.lacksPort(r.Fallback), "rule 5: a failed revision stays only for a reason")
}
