package apps

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// An application is a record, with what this process knows besides.
type application struct {
	*revision.Record
	schedule
	name string
	// summary is what the last visit has reported.
	summary summary

	// source is nil while the sources lack the application but it may not be pruned.
	source *grouping.Application
	// desired is the source as a revision. It is nil while its digests must be computed again.
	desired *revision.Revision

	// objects are those of the active revision. Of a chart they are only [helmchart.Status.Objects].
	objects []manifest.Document
	// releaseOf has the release of each object that is from a chart.
	releaseOf map[manifest.Key]string
	progress  rollout.Progress
	// frozen is set until the applier and Helm have seen the end of a pause. The API may differ from objects.
	frozen bool
	// verdict and applied are the results of the last observation, and observeAt is when the next is due, or zero.
	verdict   rollout.Verdict
	applied   bool
	observeAt time.Time

	// forward checks the pending change, and back a rollback. Each may be nil.
	forward, back *check
	// growing are the workloads that request more since the last change; see [preflight.Request.Admitted].
	growing []manifest.Document
	// lastHold is what held the pending edit when the application was suspended, which ends its checks.
	lastHold hold
	// request is the update or restart that a command waits for, or nil.
	request *request
	// repulled has the "kubectl rollout restart" of each workload that is not in a revision yet.
	repulled map[string]string
	// leftovers name what kubectl has changed during a pause, and the files do not set back.
	leftovers []health.Problem
	// reviewAt is when the data that edits have left behind is checked next, or zero.
	reviewAt time.Time
	// waived is the digest of a source that the owner has asked to apply without its data, until its check begins.
	waived string
	// movePlans counts the running calls of PlanMove. No change is applied meanwhile.
	movePlans atomic.Int32
	// plannedMove is set from PlanMove until BeginMove.
	plannedMove *plannedMove

	// run says whether the workloads may run. Each of the fields below it belongs to some of its states.
	run runState
	// stop is the attempt of the state stopping, and revived are the workloads that reviving creates.
	stop    *stopAttempt
	revived []manifest.Key
	// search and missing say which data an application lacks that is unconfirmed, or is paused and was down.
	search  dataSearch
	missing []datastate.Gone
	// comparison is set while confirming follows evaluateAtRest. It is closed when that no longer needs the stop.
	comparison <-chan struct{}
	// downDeadline is when the pods of DownWorkloads start unchecked. It is zero once their data has been checked.
	downDeadline time.Time
}

func newApplication(name string, record *revision.Record) *application {
	record.NoteBoot(datacheck.BootID())
	a := &application{Record: record, name: name, run: savedRunState(record.Mode), observeAt: time.Now(), downDeadline: time.Now()}
	if a.run != stopped && !record.Incomplete { // otherwise no check of the data will come
		a.downDeadline = time.Now().Add(downTimeout)
	}
	return a
}

// runsSource reports whether the source is known to equal the active revision.
func (a *application) runsSource() bool {
	return a.desired != nil && a.Active != nil && a.desired.Digest() == a.Active.Digest()
}

// mayChangeSoon reports whether a change is still being written, or has passed its checks so far.
func (a *application) mayChangeSoon() bool {
	return (a.source != nil && a.source.Settling) || a.forward.isUndecided()
}

func (a *application) observeSoon() { a.observeAt = time.Now() }

// observeIfFailed observes a failed trial ahead of its time, because its pods may have become ready.
func (a *application) observeIfFailed() {
	if a.Phase == revision.Failed {
		a.observeSoon()
	}
}

// observeLater schedules an observation unless one is scheduled.
func (a *application) observeLater() {
	if a.observeAt.IsZero() {
		a.observeAt = time.Now().Add(rollout.SlowPollInterval)
		a.wakeAt(a.observeAt)
	}
}

// onReconciled has the progress read again, and repeats a check that waits for the deletion of an object.
func (a *application) onReconciled() {
	a.invalidate()
	if len(a.forward.immutable()) > 0 {
		a.forward.retryNow()
	}
}

// onInputChanged ends the backoff of the checks, because what they lacked may have appeared.
func (a *application) onInputChanged() {
	a.invalidate()
	a.desired = nil
	a.forward.retryNow()
	a.back.retryNow()
}

// onActivated forgets what was known of the previous revision.
func (a *application) onActivated() {
	a.dropChecks()
	a.progress = rollout.Progress{Applying: true}
	a.verdict = rollout.Pending
	a.applied = false
	a.observeAt = time.Now().Add(rollout.PollInterval)
}

// userOf returns a workload of another application than a, or nil if there is none or it waits for the owner.
func (c *Controller) userOf(a *application, object health.Object) *rollout.User {
	isIt := func(d manifest.Document) bool {
		return rollout.IsLongRunning(d.Key) && rollout.ObjectOf(d.Key) == object
	}
	for _, other := range c.apps {
		if other == a || !slices.ContainsFunc(other.objects, isIt) {
			continue
		}
		if !other.isSuspended() && (other.Phase != revision.Failed || other.mayReturn(c.facts(other))) {
			changing := other.Phase == revision.RollingBack || other.Trial.IsChanging()
			return &rollout.User{Changing: changing, Served: other.Trial.Served(object)}
		}
	}
	return nil
}

// mayReturn reports whether a failed application is about to be rolled back.
func (a *application) mayReturn(f revision.Facts) bool {
	return a.Obstacle(f) == "" && len(a.back.problems()) == 0
}

func (c *Controller) facts(a *application) revision.Facts {
	f := revision.Facts{
		Now:       time.Now(),
		Requested: a.requested(),
		Stopping:  a.run == stopping,
		Forward:   a.forward.state(),
		Back:      a.back.state(),
		Verdict:   a.verdict,
		Applied:   a.applied,
		Automatic: c.cfg.Automatic,
	}
	if f.Forward == revision.CheckPassed && a.movePlans.Load() > 0 {
		f.Forward = revision.CheckRunning
	}
	if a.source != nil {
		f.Invalid = len(a.source.Invalid) > 0
		if !f.Invalid && !a.source.Settling && a.desired != nil && len(a.desired.Documents) > 0 {
			f.Source = a.desired.Digest()
		}
	}
	if a.Active != nil {
		f.Policy = rollout.PolicyOf(a.Active.Documents)
	}
	if f.Forward == revision.CheckPassed || len(a.forward.immutable()) > 0 {
		f.Rolls = len(a.forward.plan.edit.Affected()) > 0
	}
	return f
}

// readSource computes the desired revision, unless it is known.
func (c *Controller) readSource(ctx context.Context, a *application) error {
	if a.desired != nil || a.source == nil {
		return nil
	}

	desired := &revision.Revision{Documents: a.source.Documents}
	if slices.ContainsFunc(desired.Documents, func(d manifest.Document) bool { return manifestdir.InRevision(d.File) }) {
		desired.Commit = c.input.commit
	}
	if c.cfg.Charts != nil {
		var err error
		if desired.Charts, err = c.cfg.Charts.Digests(ctx, desired.Documents); err != nil {
			return err
		}
	}
	a.desired = desired
	return nil
}

// plain returns the documents that are for the applier.
func (c *Controller) plain(docs []manifest.Document) []manifest.Document {
	if c.cfg.Charts == nil {
		return slices.Clone(docs)
	}
	_, plain := helmchart.Split(docs)
	return plain
}

// readProgress finds the objects of the active revision, and how far they have come.
func (c *Controller) readProgress(a *application) {
	if a.Active == nil {
		return
	}

	var p rollout.Progress
	a.objects = c.plain(a.Active.Documents)
	a.releaseOf = map[manifest.Key]string{}
	frozen := slices.ContainsFunc(a.objects, func(d manifest.Document) bool { return c.cfg.Applier.IsFrozen(d.Key) })
	for _, d := range a.objects {
		if c.cfg.Applier.IsApplied(d) {
			continue
		}
		if problem, rejected := c.cfg.Applier.Rejection(d); rejected {
			p.Rejection = cmp.Or(p.Rejection, &rollout.Failure{Object: problem.Object, Message: problem.Message})
		} else {
			p.Applying = true
		}
	}
	for _, release := range slices.Sorted(maps.Keys(a.Active.Charts)) {
		if c.cfg.Charts == nil {
			break
		}
		status := c.cfg.Charts.Status(release, a.Active.Charts[release])
		a.objects = append(a.objects, status.Objects...)
		for _, d := range status.Objects {
			a.releaseOf[d.Key] = release
		}
		frozen = frozen || status.Frozen
		p.Applying = p.Applying || status.Progress.Applying
		if !p.Final && status.Progress.Rejection != nil {
			p.Rejection = status.Progress.Rejection
			p.Final = status.Progress.Final
		}
	}

	if a.progress.Applying != p.Applying || a.progress.Final != p.Final || a.frozen != frozen {
		a.observeSoon()
	}
	a.frozen = frozen
	a.progress = p
}

// observe looks at the workloads of the active revision if that is due, and schedules the next look.
func (c *Controller) observe(ctx context.Context, a *application, snapshot snapshotFunc) error {
	if a.Active == nil || a.isSuspended() || a.run == awaitingData || a.comparison != nil {
		a.observeAt = time.Time{}
	}
	if !a.isObservationDue() {
		return nil
	}
	s, err := snapshot()
	if err != nil {
		return err
	}

	if !a.progress.Applying && c.cfg.Pins.Enabled() && a.observeRestarts(s) {
		// The new pods belong to the next revision, and say nothing about the active one.
		a.observeAt = time.Now().Add(rollout.PollInterval)
		return nil
	}
	// What kubectl has left during a pause, such as no pod at all, must not pass for a healthy revision.
	resuming := a.Repair != nil && !a.Repair.Rescaled
	if !a.progress.Applying && a.run == following {
		if err := c.undoSuspension(ctx, a, s); err != nil {
			return err
		}
	}

	progress := a.progress
	pinned := false
	if !progress.Applying {
		if progress.Applying, pinned, err = c.observeImages(ctx, a, s); err != nil {
			return err
		}
		a.Active.Describe(a.objects)
	}
	progress.Applying = progress.Applying || resuming
	if a.progress == (rollout.Progress{}) {
		reconfigured := c.reconfigure(ctx, a, s)
		progress.Applying = progress.Applying || reconfigured.Applying
		progress.Rejection = reconfigured.Rejection
	}
	a.applied = !progress.Applying
	c.sweepDue = true

	switch {
	case a.Trial != nil:
		if a.Fallback == nil && !a.progress.Applying {
			a.Trial.Watch(a.objects, a.Active.Time) // a first revision is not rendered in advance
		}
		a.Trial.Follow(func(object health.Object) *rollout.User { return c.userOf(a, object) })
		verdict, err := c.cfg.Cluster.Observe(ctx, a.Trial, s, progress)
		if err != nil {
			return err
		}
		a.verdict = verdict
		a.observeAt = time.Now().Add(a.Trial.Interval())
	case a.Phase == revision.RollingBack:
		a.observeAt = time.Now().Add(rollout.PollInterval)
	case !pinned, slices.ContainsFunc(a.Reconfigurations, rollout.Reconfiguration.IsPending), a.Repair != nil:
		a.observeAt = time.Now().Add(rollout.SlowPollInterval)
	default:
		a.observeAt = time.Time{}
	}
	return nil
}
