package editguard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// quietTime is how long an edit may wait without a report, for an image or for an object that another
// file or a controller is about to provide.
const quietTime = 5 * time.Second

// A pendingEdit is an edit that has not passed its checks.
type pendingEdit struct {
	Digest string `json:"digest"`
	// Added are the objects that the edit has created, which are not part of the last good version.
	Added []manifest.Key `json:"added,omitempty"`
	// Early are the changed documents that the applier gets although the edit is pending.
	Early []manifest.Key `json:"early,omitempty"`
	// Ran are the workloads that have run, which the checks protect.
	Ran []health.Object `json:"ran,omitempty"`

	// since is when this process first saw this version of the file.
	since time.Time
	// boot is set if the edit was found at the start of the node.
	boot     bool
	pull     *pull
	problems []manifest.Problem
	warnings []health.Problem
}

func (r *record) dropPending() {
	if r.Pending != nil {
		r.Pending.pull.stop()
	}
	r.Pending = nil
}

// admit activates the documents of a file that need no check. It reports whether the file has an edit that
// must be checked.
func (r *round) admit(file string) (edited bool) {
	docs := r.files[file]
	rec := r.records[file]
	hasTrial := rec != nil && rec.Trial != nil
	if hasTrial && rec.Digest == digestOf(docs) {
		// This version of the file has already been released, and is on trial or rolled back.
		rec.dropPending()
		if rec.isRolledBack() {
			docs = rec.good
		}
		r.activate(file, docs)
		return false
	}

	edit := rollout.Edit{Before: r.activeIn(file), After: docs}
	touchesExisting := len(edit.Changed())+len(edit.Removed()) > 0
	if rec == nil && !touchesExisting {
		r.activate(file, docs)
		return false
	}

	if rec == nil {
		rec = &record{}
		r.records[file] = rec
	}

	pending := r.pendingFor(rec, digestOf(docs))
	for _, d := range edit.Added() {
		// The old and the new object of a rename must not run together. A ConfigMap or Secret runs nothing.
		isConfig := d.Key.Group == "" && (d.Key.Kind == "ConfigMap" || d.Key.Kind == "Secret")
		if isConfig || !edit.IsRename(d.Key) {
			pending.Added = append(pending.Added, d.Key)
		}
	}

	for _, d := range docs {
		if slices.Contains(pending.Added, d.Key) {
			r.active[d.Key] = d
		}
	}

	// An object that only a withdrawn edit had is not part of any good version.
	for _, d := range edit.Removed() {
		if slices.Contains(pending.Added, d.Key) {
			delete(r.active, d.Key)
		}
	}
	return true
}

// pendingFor returns the pending edit for a version of a file. It continues the pending edit of an
// earlier version, if there is one.
func (r *round) pendingFor(rec *record, digest string) *pendingEdit {
	if rec.Pending == nil {
		rec.Pending = &pendingEdit{}
	}
	pending := rec.Pending
	if pending.Digest != digest {
		pending.Digest = digest
		pending.Early = nil
		pending.since = time.Time{}
	}
	if pending.since.IsZero() {
		pending.since = time.Now()
		pending.boot = r.published == nil
	}
	return pending
}

// editOf returns the changes of a file that has a pending edit.
func (r *round) editOf(file string) rollout.Edit {
	added := r.records[file].Pending.Added
	edit := rollout.Edit{After: r.files[file]}
	edit.Before = slices.DeleteFunc(r.activeIn(file), func(d manifest.Document) bool { return slices.Contains(added, d.Key) })
	for _, d := range r.docs {
		if d.File == file && !rollout.IsStaticPod(d.Key) {
			continue
		}
		// Two files that are edited together are checked against each other's new versions. A file that was
		// rolled back counts with its active version.
		other := r.records[d.File]
		isRolledBack := other != nil && other.isRolledBack()
		if isRolledBack && other.Pending == nil {
			if active, ok := r.active[d.Key]; ok {
				d = active
			}
		}
		edit.Others = append(edit.Others, d)
	}
	edit.Others = append(edit.Others, r.releaseWorkloads()...)
	return edit
}

// releaseWorkloads returns the workloads of Helm releases that no file defines as well.
func (r *round) releaseWorkloads() []manifest.Document {
	return slices.DeleteFunc(r.cfg.Releases(), func(d manifest.Document) bool { return r.defined[d.Key] != "" })
}

// checkEdit releases the edit of a file if it passes its checks, and otherwise records why not.
func (r *round) checkEdit(ctx context.Context, file string) error {
	pending := r.records[file].Pending
	edit := r.editOf(file)
	findings, err := r.cfg.Cluster.Preflight(ctx, edit, pending.Ran)
	if err != nil {
		return fmt.Errorf("check %s: %w", file, err)
	}

	pending.Ran = findings.Ran
	earlyBefore := len(pending.Early)
	if len(findings.Missing) > 0 {
		findings.Prerequisites = append(findings.Prerequisites, awaitedAdditions(edit)...)
	}

	pending.addEarly(findings)
	pending.problems = nil
	pending.warnings = nil

	// Documents that the applier has just received may still be on their way to the API.
	hasNewEarly := len(pending.Early) > earlyBefore
	isFirstPull := pending.pull == nil && len(pending.Early)+len(pending.Added) > 0
	awaitsApplier := isFirstPull && !r.cfg.Applier.Settled()
	isApplying := hasNewEarly || awaitsApplier
	switch {
	case findings.Blocked():
		r.explain(pending, findings)
		r.wakeAfter(r.backoff)
		return nil
	case len(findings.Images) == 0:
		return r.release(ctx, file, edit)
	case isApplying:
		r.wakeAfter(r.backoff) // the pull may need a Secret that is being applied
		return nil
	case r.hasImages(ctx, pending, findings.Images):
		return r.release(ctx, file, edit)
	default:
		return nil
	}
}

// addEarly chooses the changed documents that do not wait for the checks.
//
// A document that changes an immutable field is among them, although the API server rejects it. The remedy
// is to delete its object, and the applier must then create the new version.
func (pending *pendingEdit) addEarly(findings rollout.Findings) {
	keys := findings.Prerequisites
	for _, rejection := range findings.Rejected {
		if rejection.Immutable {
			keys = append(keys, rejection.Key)
		}
	}
	for _, key := range keys {
		if !slices.Contains(pending.Early, key) {
			pending.Early = append(pending.Early, key)
		}
	}
}

// explain records why an edit is blocked.
func (r *round) explain(pending *pendingEdit, findings rollout.Findings) {
	for _, rejection := range findings.Rejected {
		if !slices.Contains(pending.Early, rejection.Key) { // the applier reports the rejections of early documents
			pending.addProblems(rejection.Problems...)
		}
	}
	quietFor := quietTime - time.Since(pending.since)
	for _, missing := range findings.Missing {
		if missing.External && quietFor > 0 {
			r.wakeAfter(quietFor)
			continue
		}
		pending.addProblems(missing.Problem)
	}
}

func (pending *pendingEdit) addProblems(problems ...manifest.Problem) {
	for _, p := range problems {
		p.Hint = blockedHint(p.Hint)
		pending.problems = append(pending.problems, p)
	}
}

func blockedHint(remedy string) string {
	const blocked = "the edit is not applied, and the last good version stays active"
	if remedy == "" {
		return blocked
	}
	return blocked + "; " + remedy
}

// release activates an edit that has passed its checks, and puts it on trial.
func (r *round) release(ctx context.Context, file string, edit rollout.Edit) error {
	rec := r.records[file]
	start := rollout.Start{Previous: rec.Trial, Boot: rec.Pending.boot, Replaced: rec.Pending.Early}
	good := edit.Before
	if rec.isOnTrial() {
		if _, err := r.cfg.Cluster.Observe(ctx, rec.Trial, r.isApplied(file)); err != nil {
			return fmt.Errorf("observe the rollout of %s: %w", file, err)
		}
		// If the version on trial looks good, it becomes the last good version. But an edit that replaces
		// no pod, such as the removal of an unused ConfigMap, continues the trial.
		if rec.Trial.LooksGood() && len(edit.Affected()) > 0 {
			start.Previous = nil
		} else {
			good = rec.good
		}
	}

	trial, err := r.cfg.Cluster.Begin(ctx, edit, start)
	if err != nil {
		return fmt.Errorf("begin the rollout of %s: %w", file, err)
	}

	obstacle := rec.Obstacle
	rec.dropPending()
	rec.closeTrial()
	r.activate(file, edit.After)
	isUndone := digestOf(good) == digestOf(edit.After)
	canFail := trial != nil && trial.CanFail()
	if canFail && !isUndone {
		*rec = record{Trial: trial, Digest: digestOf(edit.After), Obstacle: obstacle, good: good}
		r.cfg.Log.Info("watching the rollout of an edit", "file", file)
	}
	return nil
}
