// Package preflight decides whether a change of an application may be applied now. [Checker.Check] runs the one list
// of checks, in [checks], for every caller: an edit, also at a start, a rollback, a restart, an update and a preview.
//
// A check holds a change only on facts. It reads the node and changes nothing, except that the caller's function
// pulls the images. The package starts no goroutine.
package preflight

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Checker checks changes against one node. It is safe for concurrent use.
type Checker struct {
	Cluster *rollout.Cluster
	Data    *datacheck.Checker
	// DryRun is [applier.Applier.DryRun].
	DryRun func(ctx context.Context, edits []manifest.Edit) ([]applier.Rejection, error)
	// PodSecurity is the level of namespaces that have no label for it, or "". Preemption is the node's setting.
	PodSecurity string
	Preemption  bool

	// The functions below may be nil, which turns their checks off.

	// DryRunPod returns a pod as the API would admit it from a controller's service account.
	DryRunPod func(ctx context.Context, controller string, pod *v1.Pod) (*v1.Pod, error)
	// OneWriter reports whether a workload waits while another runs the same program on its data.
	OneWriter func() bool
	// Shortage returns why the store accepts no new objects, or nil.
	Shortage func() *health.Problem
	// LocalImage returns the image that a name or ID refers to, or nil.
	LocalImage func(ctx context.Context, ref string) (*runtimeapi.Image, error)
	// HiddenData returns a pod's [health.VolumeHidden] problem, or nil.
	HiddenData func(ctx context.Context, pod *v1.Pod) *health.Problem
}

// A Request is an edit, with what the caller knows besides. Only the edit is required.
type Request struct {
	rollout.Edit
	History datacheck.History
	// Sources are the documents of the new version, in which a chart is its HelmChart.
	Sources []manifest.Document
	// First is set for an application's first revision, Inherited for an edit that was pending at an upgrade from
	// 0.6.0 or earlier, and Preview if the caller wants [Findings.Warnings].
	First, Inherited, Preview bool
	// Works is set if the applied revision is taken to work, even if its pods are being replaced or are stopped.
	Works bool

	// Declared are the workloads of all applications before the edit.
	Declared *writers.Declarations
	// Admitted are the [Growing] workloads of the edits that other applications are rolling out, and the stopped ones
	// that keep their place.
	Admitted []manifest.Document
	// Whole is set in a preview: the edits of all applications together.
	Whole rollout.Edit
	// PortWaits are the changes of other applications that wait only for ports.
	PortWaits []PortWait

	// Pull makes [Findings.Images] available, and gets the findings so far. Its error ends the checks. It is nil if
	// the images have been pulled, or must not be.
	Pull func(context.Context, Findings) error
	// LossReported is set if an earlier attempt has found that a program would start without its data.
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
		problems = append(problems, r.Problems...)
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
func (r *run) hold(d manifest.Document, field, message, remedy string) {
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
	// last is set if the check is skipped once the edit is held.
	last bool
}

// checks returns all checks, in the order in which they run.
func checks() []check {
	return []check{
		{run: (*run).checkData},
		{run: (*run).checkObjects},
		{run: (*run).checkNode},
		{run: (*run).checkReferences},
		{run: (*run).checkReplacements},
		{run: (*run).checkHiddenData},
		{run: (*run).checkDataWaits},
		{run: (*run).checkHostPaths, first: true},
		{run: (*run).checkImages},
		{run: (*run).checkUsers},
		{run: (*run).checkInherited, first: true, last: true},
		// Other changes may go ahead on the strength of Findings.PortWait, so no check may follow.
		{run: (*run).checkPorts, first: true, last: true},
	}
}

// Check runs the checks. After an error, the findings are those of the checks before it.
func (c *Checker) Check(ctx context.Context, request Request) (_ Findings, err error) {
	r := &run{Checker: c, Request: request}
	r.found.Data = datacheck.Result{LeftBehind: r.History.LeftBehind, Awaited: r.History.Awaited}
	if rollout.SkipsPreflight(r.Sources) {
		// Nothing holds such an edit, not even an error, but it may leave data behind.
		_ = r.checkData(ctx)
		r.found.Data.Problems = nil
		return r.found, nil
	}

	if !r.First {
		if r.snapshot, err = c.Cluster.Snapshot(ctx); err != nil {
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

	for _, k := range checks() {
		if (r.First && !k.first) || (k.last && r.found.isHeld()) {
			continue
		}
		if err := k.run(r, ctx); err != nil {
			return r.found, err
		}
	}
	return r.found, nil
}

// checkData holds an edit that would start a program without its data.
func (r *run) checkData(ctx context.Context) error {
	result, err := r.Data.Check(ctx, r.Edit, r.History)
	if err == nil {
		r.found.Data = result
	}
	return err
}
