package helmchart

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/localapi/applier"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

const (
	// sweepInterval is the time between the sweeps of a rollout in progress.
	sweepInterval = 5 * time.Second
	// returnWindow is how long a missing document can return to find its release as it was.
	returnWindow = 5 * time.Minute
)

// A round is one reconcile.
type round struct {
	*Controller
	desired *desiredState
	now     time.Time

	// leaving holds the releases that still have objects, although their documents are gone.
	leaving map[types.NamespacedName]peer

	report report
	next   time.Duration // until the next reconcile, or 0
}

func (r *round) wakeAfter(d time.Duration) {
	if d > 0 {
		r.next = min(cmp.Or(r.next, d), d)
	}
}

// reconcile starts the next step of every release, and reports the problems.
func (r *round) reconcile(ctx context.Context) error {
	histories, err := r.histories(ctx, "")
	if err != nil {
		return err
	}
	r.track(histories)
	r.noteDeletions()
	r.report.problems = slices.Clone(r.desired.problems)
	r.report.others = slices.Clone(r.desired.warnings)

	// Removals come first, so that a chart that is renamed or moved can wait for its predecessor.
	var errs []error
	r.leaving = map[types.NamespacedName]peer{}
	releases := r.sortedReleases()
	for _, release := range releases {
		if r.desired.charts[release] == nil && r.desired.prune {
			errs = append(errs, r.syncRemoval(ctx, r.newOperation(release, histories[release])))
		}
	}
	for _, release := range releases {
		if ch := r.desired.charts[release]; ch != nil && !ch.invalid {
			errs = append(errs, r.syncChart(ctx, r.newOperation(release, histories[release])))
		}
	}
	r.cfg.Report(r.report.problems, r.report.others)
	r.trimCache(r.desired.chartSet)

	again, err := r.sweep(ctx, r.desired)
	if again {
		r.wakeAfter(sweepInterval)
	}
	return errors.Join(append(errs, err)...) // the releases and the sweep are independent
}

func (r *round) sortedReleases() []types.NamespacedName {
	return slices.SortedFunc(maps.Keys(r.releases), compareNames)
}

func compareNames(a, b types.NamespacedName) int { return cmp.Compare(a.String(), b.String()) }

func (r *round) newOperation(release types.NamespacedName, h history) *operation {
	return &operation{Controller: r.Controller, release: release, history: h, chart: r.desired.charts[release]}
}

// track gives a state to exactly the releases that exist, are desired or are being changed.
func (r *round) track(histories map[types.NamespacedName]history) {
	first := r.releases == nil
	if first {
		r.releases = map[types.NamespacedName]*releaseState{}
	}
	for _, release := range slices.Concat(slices.Collect(maps.Keys(histories)), slices.Collect(maps.Keys(r.desired.charts))) {
		if r.releases[release] == nil {
			r.releases[release] = &releaseState{}
		}
		if state := r.releases[release]; first || state.settled < 0 {
			state.settled = histories[release].last().number
		}
	}
	for release, state := range r.releases {
		if r.desired.charts[release] != nil {
			continue
		}
		r.workloads.forget(release)
		state.objects = objectState{}
		if !state.isRunning() && histories[release] == nil {
			delete(r.releases, release)
		}
	}
}

// syncRemoval plans the step of a release without a document, and starts it if it is due.
func (r *round) syncRemoval(ctx context.Context, op *operation) error {
	state := r.releases[op.release]
	defer r.report.addRemoval(op, state)
	state.setDigest("")
	state.absentSince = cmp.Or(state.absentSince, r.now)
	if planRemoval(op.history, absence{}) == stepNone {
		return nil
	}

	left := returnWindow - r.now.Sub(state.absentSince)
	a := absence{mayReturn: left > 0}
	if op.history.isInstalled() {
		// After the five minutes, the removal itself reports a revision that cannot be read.
		if err := state.departure.load(ctx, op); err != nil && a.mayReturn {
			return err
		}
		a.hasDeleteHooks = state.departure.hasDeleteHooks
		a.hasInstallHooks = state.departure.hasInstallHooks && !state.blockedByImmutable
		deferral := a.deferral(op.history)
		r.leaving[op.release] = peer{leavingChart: state.departure.chart, isDeferred: deferral != ""}
		if deferral != "" {
			r.report.addDeferredRemoval(op, deferral)
		}
	}
	if state.isRunning() {
		return nil
	}
	r.wakeAfter(left)

	op.step = planRemoval(op.history, a)
	// Removing the file for a moment is the remedy for an immutable field, so the old objects must not return.
	op.restorable = op.history.last().status == statusDeployed && !state.blockedByImmutable
	r.startIfDue(ctx, op, state)
	return nil
}

// syncChart plans the step of a release with a document, starts it if it is due, and looks after its objects.
func (r *round) syncChart(ctx context.Context, op *operation) error {
	state := r.releases[op.release]
	defer r.report.addChart(op, state)
	state.absentSince = time.Time{}
	state.departure = departure{}

	var err error
	op.values, err = r.loadValues(ctx, op.chart)
	if err != nil {
		if !r.now.Before(state.notBefore) {
			state.fail(err)
		}
		r.wakeAfter(state.notBefore.Sub(r.now))
		return r.syncObjects(ctx, op, state)
	}
	state.setDigest(op.values.digest)
	state.blockedByImmutable = op.isBlockedByImmutable(state.err)

	if !state.isRunning() || state.step == stepProve {
		if err := r.planChart(ctx, op, state); err != nil {
			return err
		}
	}
	return r.syncObjects(ctx, op, state)
}

func (r *round) planChart(ctx context.Context, op *operation, state *releaseState) error {
	g := goal{digest: op.values.digest, retries: op.chart.retries(), overridesObstacles: op.chart.policy() == rollout.Always}
	op.step = plan(g, op.history, op.history.last().number <= state.settled)
	if err := r.markDocument(ctx, op); err != nil {
		return err
	}
	if op.step != stepUpgrade {
		r.workloads.setPlanned(op.release, nil)
	}
	if state.isRunning() {
		if op.step != stepProve {
			state.cancel() // the operator has requested a rollback, or has run Helm
		}
		return nil
	}

	usesValues := op.step == stepInstall || op.step == stepUpgrade || op.step == stepClear
	if file := r.invalidConfigOf(op.chart); usesValues && file != "" {
		r.report.addInvalidConfig(op, file)
		op.step = stepNone
	}
	r.startIfDue(ctx, op, state)
	return nil
}

// markDocument copies the document's exemption to the last revision, and forgets a
// failure once its edit has been undone, so that the edit can be made again.
func (r *round) markDocument(ctx context.Context, op *operation) error {
	last := op.history.last()
	if last.origin == "" || op.step == stepWait {
		return nil
	}
	f := last.failure
	if op.step == stepNone && f.Digest != op.values.digest {
		f = failure{}
	}
	return r.mark(ctx, op.release.Namespace, last, applier.Exempt(op.chart.doc.Meta()), f)
}

func (r *round) startIfDue(ctx context.Context, op *operation, state *releaseState) {
	if op.step == stepNone || op.step == stepWait {
		state.forgetFailures()
		return
	}
	// A rollback and a trial do not wait for the backoff of the upgrade before them.
	isUrgent := state.err == nil && (op.step == stepProve || (op.step == stepRollback && !op.history.last().failure.Passing))
	if left := state.notBefore.Sub(r.now); left > 0 && !isUrgent {
		r.wakeAfter(left)
		return
	}
	if op.step == stepProve || r.mayStart(op) {
		r.start(ctx, op, state)
	}
}

func (r *round) start(ctx context.Context, planned *operation, state *releaseState) {
	r.cfg.Log.Info("starting an operation on a release", "op", planned.step, "name", planned.release.String())
	op := *planned // the round goes on to read its own copy
	op.failures = state.failures
	op.previous = state.previous
	op.isRepeating = state.isRepeating
	opCtx, cancel := context.WithCancel(ctx)
	state.step = op.step
	state.started = r.now
	state.cancel = cancel
	c := r.Controller
	c.running.Go(func() {
		err := op.run(opCtx)
		select {
		case c.results <- result{op.release, err, opCtx.Err() != nil}:
		case <-ctx.Done():
		}
	})
}
