// Package preflight decides whether a change of an application may be applied now. [Checker.Check] runs the one list
// of checks, in [stages], for every caller: an edit, also at a start, a rollback, a restart, an update and a preview.
//
// A check holds a change only on facts. It reads the node and changes nothing, except that the caller's function
// pulls the images. The package starts no goroutine.
package preflight

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A Request is an edit, with what the caller knows of its circumstances. Only the edit is required.
//
// Suppose that one commit raises the memory request of the application db, and also that of web. Each application
// gets a Request of its own. If web is checked first and applied, the Request of db lists web's Deployment in
// Admitted, so that both do not count on the same free memory.
type Request struct {
	rollout.Edit
	// History is what the application's record says about its data.
	History datacheck.History
	// Sources are the documents of the new version as the owner wrote them. They have a HelmChart where Edit.After has
	// the objects that the chart renders.
	Sources []manifest.Document

	// First is set if the application has no applied revision yet, and so neither pods nor data to protect.
	First bool
	// Preview is set by "holdfast diff", which also wants [Findings.Warnings].
	Preview bool
	// Restores is set for a rollback, or for an edit that returns to a good revision, as "git revert" does.
	Restores bool
	// Works is set if the applied revision is good, or is on trial after a good revision. Its workloads then count as
	// serving even without a ready pod. Otherwise a reboot or a stop would release an edit that cannot start.
	Works bool

	// Declared are the long-running workloads in the active revisions of all applications, including stopped ones.
	Declared *writers.Declarations
	// Admitted are workloads of other applications that will take capacity which is still free: those that are rolling
	// out with larger requests (see [Growing]), and those that are stopped but keep their CPU and memory.
	Admitted []manifest.Document
	// Whole is set in a preview. It has the edits of all applications, because the capacity that one edit frees
	// releases another.
	Whole rollout.Edit
	// PortWaits are the changes of other applications that wait only for ports. With them, the check finds two
	// applications that swap their ports, each of which would otherwise wait for the other.
	PortWaits []PortWait

	// Pull makes [Findings.Images] available, and gets the findings so far. Its error ends the checks. It is nil if
	// the images have been pulled, or must not be.
	Pull func(context.Context, Findings) error
	// LossReported is set if the previous attempt at this edit found that a program would start without its data. The
	// first attempt reports that without waiting for a pull; later attempts pull while the owner prepares the copy.
	LossReported bool
}

// Findings are the result of the checks. The edit may be applied if it has no [Findings.Problems].
type Findings struct {
	// holds last until their causes are gone, and immutable until the owner has deleted their objects.
	holds     []manifest.Problem
	immutable []applier.Rejection
	// Data says what the edit does to the application's data.
	Data datacheck.Result
	// Warnings are about objects that would be applied, but would not work.
	Warnings []manifest.Problem

	// Replaced are the objects that must be deleted for the edit: changed Jobs, and removed Services whose
	// node ports it needs.
	Replaced []manifest.Key
	// Images are the images of the workloads whose pods the edit replaces.
	Images []rollout.Image
	// Interrupts is set if the edit stops a serving pod first. Only then does [Request.Admitted] matter.
	Interrupts bool
	// PortWait is set if the edit has passed all checks but that of its ports.
	PortWait *PortWait
}

// Problems returns why the edit is held.
func (f Findings) Problems() []manifest.Problem {
	losses := f.Data.Problems
	if len(f.holds) > 0 {
		losses = f.Data.WithoutCopy()
	}
	problems := slices.Concat(losses, f.holds)
	for _, r := range f.immutable {
		// A move of the data deletes the workloads, so their immutable fields need no remedy of their own.
		if len(losses) == 0 || !rollout.IsLongRunning(r.Key) {
			problems = append(problems, r.Problems...)
		}
	}
	return problems
}

// Immutable returns the objects with immutable fields, if their deletion is all that the edit waits for.
func (f Findings) Immutable() (keys []manifest.Key) {
	if f.isHeld() {
		return nil
	}
	for _, r := range f.immutable {
		keys = append(keys, r.Key)
	}
	return keys
}

// isHeld reports whether the edit has other problems than immutable fields.
func (f Findings) isHeld() bool { return len(f.holds)+len(f.Data.Problems) > 0 }

// A run is one pass through the checks.
type run struct {
	*Checker
	Request
	// snapshot is nil for a first revision.
	snapshot *rollout.Snapshot
	// interrupted are the workloads of which the edit stops a serving pod before a new pod is ready.
	interrupted []*replacement
	found       Findings
}

// hold adds a reason to hold the edit, unless it is known.
func (r *run) hold(d manifest.Document, field, message string, remedy shellword.Remedy) {
	p := d.Problem(manifest.ReasonNotApplied, field, message, remedy)
	if !slices.ContainsFunc(r.found.holds, func(o manifest.Problem) bool { return o.Object == p.Object && o.Message == p.Message }) {
		r.found.holds = append(r.found.holds, p)
	}
}

// A check adds to the findings of a run. An error means that it has no result.
type check struct {
	run func(*run, context.Context) error
	// first is set if the check also concerns a first revision, which has no pods and no data to protect.
	first bool
	// last is set if the check is skipped once an earlier stage has held the edit.
	last bool
}

// stages returns all checks. A check may use the findings of earlier stages, but not those of its own stage, so the
// order within a stage does not matter. TestOrderOfChecks shows both.
func stages() [][]check {
	return [][]check{
		{
			{run: (*run).checkData},
			{run: (*run).checkObjects},
			{run: (*run).checkNode},
			{run: (*run).checkReferences},
		},
		// This stage finds run.interrupted.
		{{run: (*run).checkReplacements}},
		{
			{run: (*run).checkDataWaits},
			{run: (*run).checkObstacles},
			{run: (*run).checkDisks},
			{run: (*run).warnOfHostPaths, first: true},
		},
		// A pull may take hours, so it follows all checks that need no image.
		{{run: (*run).checkImages}},
		{{run: (*run).checkUsers}},
		// Other changes may go ahead on the strength of Findings.PortWait, so no stage may follow.
		{{run: (*run).checkPorts, first: true, last: true}},
	}
}

// Check runs the checks. After an error, the findings are those of the checks before it.
func (c *Checker) Check(ctx context.Context, request Request) (_ Findings, err error) {
	r := &run{Checker: c, Request: request}
	r.RestartOnChange = c.RestartsOnChange()
	r.found.Data = datacheck.Result{LeftBehind: r.History.LeftBehind}
	if rollout.SkipsPreflight(r.Sources) {
		// Nothing holds such an edit, not even an error, but it may leave data behind.
		_ = r.checkData(ctx)
		r.found.Data.Problems, r.found.Data.Writers = nil, nil
		return r.found, nil
	}

	if !r.First {
		if r.snapshot, err = c.readSnapshot(ctx); err != nil {
			return r.found, err
		}
		r.found.Images = slices.DeleteFunc(r.Images(), func(image rollout.Image) bool { return !r.snapshot.WouldRun(image.Document) })
	}
	if r.Restart {
		// A restart uses the templates in the API, which kubectl may have changed.
		r.Before = slices.Clone(r.Before)
		for i, d := range r.Before {
			r.Before[i] = r.snapshot.AsApplied(d)
		}
		r.After = r.Before
	}

	for _, stage := range c.stages {
		isHeld := r.found.isHeld()
		for _, k := range stage {
			if (r.First && !k.first) || (k.last && isHeld) {
				continue
			}
			if err := k.run(r, ctx); err != nil {
				return r.found, err
			}
		}
	}
	return r.found, nil
}

func (c *Checker) readSnapshot(ctx context.Context) (*rollout.Snapshot, error) {
	if c.Snapshot != nil {
		return c.Snapshot, nil
	}
	return c.Cluster.Snapshot(ctx)
}

// checkData holds an edit that would start a program without its data.
func (r *run) checkData(ctx context.Context) error {
	history := r.History
	if r.snapshot != nil {
		history.ImageData = slices.Concat(history.ImageData, r.imageData(ctx))
	}
	result, err := r.Data.Check(ctx, r.Edit, history)
	if err == nil {
		r.found.Data = result
	}
	return err
}
