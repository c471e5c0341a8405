package editguard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

// quietTime is how long an edit may wait without a report, for an image or for an object that another
// file or a controller is about to provide.
const quietTime = 5 * time.Second

// A hold is an edit that has not passed its checks.
type hold struct {
	Digest string `json:"digest"`
	// Added holds the objects that the edit has created, which are not part of the last good version.
	Added []manifest.Key `json:"added,omitempty"`
	// Early holds the changed documents that the applier gets nevertheless.
	Early []manifest.Key `json:"early,omitempty"`
	// Ran holds the workloads that the hold protects.
	Ran []health.Object `json:"ran,omitempty"`

	since    time.Time
	boot     bool // the edit was found at the start of the node
	pull     *pull
	problems []manifest.Problem
	warnings []health.Problem
}

func (r *record) dropHold() {
	if r.Hold != nil {
		r.Hold.pull.stop()
	}
	r.Hold = nil
}

// admit activates the documents of a file that need no check, and reports whether others are left.
func (r *round) admit(file string) (edited bool) {
	docs := r.files[file]
	rec := r.records[file]
	if rec != nil && rec.Trial != nil && rec.Digest == digestOf(docs) {
		rec.dropHold()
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
	h := r.holdFor(rec, digestOf(docs))
	for _, d := range edit.Added() {
		// The two sides of a rename must not run at once. Configuration runs nothing.
		isConfig := d.Key.Group == "" && (d.Key.Kind == "ConfigMap" || d.Key.Kind == "Secret")
		if isConfig || !edit.IsRename(d.Key) {
			h.Added = append(h.Added, d.Key)
		}
	}
	for _, d := range docs {
		if slices.Contains(h.Added, d.Key) {
			r.active[d.Key] = d
		}
	}
	// An object that only a withdrawn edit had is not part of any good version.
	for _, d := range edit.Removed() {
		if slices.Contains(h.Added, d.Key) {
			delete(r.active, d.Key)
		}
	}
	return true
}

// holdFor returns the hold of a version of a file. It takes over from that of an earlier version.
func (r *round) holdFor(rec *record, digest string) *hold {
	if rec.Hold == nil {
		rec.Hold = &hold{}
	}
	h := rec.Hold
	if h.Digest != digest {
		h.Digest = digest
		h.Early = nil
		h.since = time.Time{}
	}
	if h.since.IsZero() {
		h.since = time.Now()
		h.boot = r.published == nil
	}
	return h
}

// editOf returns the edit of a file that has a hold.
func (r *round) editOf(file string) rollout.Edit {
	added := r.records[file].Hold.Added
	edit := rollout.Edit{After: r.files[file]}
	edit.Before = slices.DeleteFunc(r.activeIn(file), func(d manifest.Document) bool { return slices.Contains(added, d.Key) })
	for _, d := range r.docs {
		if d.File == file && !rollout.IsStaticPod(d.Key) {
			continue
		}
		// Of two files that are edited together, each is checked against the other's new version.
		if other := r.records[d.File]; other != nil && other.isRolledBack() && other.Hold == nil {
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
	h := r.records[file].Hold
	edit := r.editOf(file)
	findings, err := r.cfg.Cluster.Preflight(ctx, edit, h.Ran)
	if err != nil {
		return fmt.Errorf("check %s: %w", file, err)
	}
	h.Ran = findings.Ran
	wasEarly := len(h.Early)
	if len(findings.Missing) > 0 {
		findings.Prerequisites = append(findings.Prerequisites, awaitedAdditions(edit)...)
	}
	h.addEarly(findings)
	h.problems = nil
	h.warnings = nil

	isFirstPull := h.pull == nil && len(h.Early)+len(h.Added) > 0
	isApplying := len(h.Early) > wasEarly || (isFirstPull && !r.cfg.Applier.Settled())
	switch {
	case findings.Blocked():
		r.explain(h, findings)
		r.wakeAfter(r.backoff)
		return nil
	case len(findings.Images) == 0:
		return r.release(ctx, file, edit)
	case isApplying:
		r.wakeAfter(r.backoff) // the pull may need a Secret that is being applied
		return nil
	case r.hasImages(ctx, h, findings.Images):
		return r.release(ctx, file, edit)
	default:
		return nil
	}
}

// addEarly chooses the changed documents that do not wait. One with an immutable field is among them,
// although the API server rejects it: the remedy is to delete its object, and the applier must then
// create the new version.
func (h *hold) addEarly(findings rollout.Findings) {
	keys := findings.Prerequisites
	for _, rejection := range findings.Rejected {
		if rejection.Immutable {
			keys = append(keys, rejection.Key)
		}
	}
	for _, key := range keys {
		if !slices.Contains(h.Early, key) {
			h.Early = append(h.Early, key)
		}
	}
}

// explain records why an edit is blocked.
func (r *round) explain(h *hold, findings rollout.Findings) {
	for _, rejection := range findings.Rejected {
		if !slices.Contains(h.Early, rejection.Key) { // the applier reports those
			h.addProblems(rejection.Problems...)
		}
	}
	quietFor := quietTime - time.Since(h.since)
	for _, missing := range findings.Missing {
		if missing.External && quietFor > 0 {
			r.wakeAfter(quietFor)
			continue
		}
		h.addProblems(missing.Problem)
	}
}

func (h *hold) addProblems(problems ...manifest.Problem) {
	for _, p := range problems {
		p.Hint = heldHint(p.Hint)
		h.problems = append(h.problems, p)
	}
}

func heldHint(remedy string) string {
	const held = "the edit is not applied, and the last good version stays active"
	if remedy == "" {
		return held
	}
	return held + "; " + remedy
}

// release activates an edit that has passed its checks, and puts it on trial.
func (r *round) release(ctx context.Context, file string, edit rollout.Edit) error {
	rec := r.records[file]
	start := rollout.Start{Previous: rec.Trial, Boot: rec.Hold.boot, Replaced: rec.Hold.Early}
	good := edit.Before
	if rec.isOnTrial() {
		if _, err := r.cfg.Cluster.Observe(ctx, rec.Trial, r.isApplied(file)); err != nil {
			return fmt.Errorf("observe the rollout of %s: %w", file, err)
		}
		// An edit that replaces no pod, such as the removal of an unused ConfigMap, continues the trial.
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
	rec.dropHold()
	rec.closeTrial()
	r.activate(file, edit.After)
	isUndone := digestOf(good) == digestOf(edit.After)
	if trial != nil && trial.CanFail() && !isUndone {
		*rec = record{Trial: trial, Digest: digestOf(edit.After), Obstacle: obstacle, good: good}
		r.cfg.Log.Info("watching the rollout of an edit", "file", file)
	}
	return nil
}
