package helmchart

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
)

// returnWindow is how long a missing document can return to find its release as it was.
const returnWindow = 5 * time.Minute

// A round is one reconcile.
type round struct {
	*Controller
	desired *desiredState
	now     time.Time

	// leaving contains the releases that still have objects, although their documents are gone.
	leaving map[types.NamespacedName]peer

	report report
	// next is the delay until the next reconcile. It is 0 if none is scheduled.
	next time.Duration
}

func (r *round) wakeAfter(d time.Duration) {
	if d <= 0 {
		return
	}
	if r.next == 0 || d < r.next {
		r.next = d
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

	errs := []error{r.deleteUntrusted(ctx, histories)}

	// Removals come first, so that a chart that is renamed or moved can wait for its predecessor.
	r.leaving = map[types.NamespacedName]peer{}
	releases := r.sortedReleases()
	for _, release := range releases {
		hasDocument := r.desired.charts[release] != nil
		if hasDocument || !r.desired.prune || !r.managed.has(release) {
			continue
		}
		op := r.newOperation(release, histories[release])
		errs = append(errs, r.syncRemoval(ctx, op))
	}

	statuses := map[string]Status{}
	for _, release := range releases {
		ch := r.desired.charts[release]
		if ch == nil || ch.invalid {
			continue
		}
		op := r.newOperation(release, histories[release])
		op.goal = goal{Goal: r.desired.goals[release.String()], retries: ch.retries()}
		errs = append(errs, r.syncChart(ctx, op))
		statuses[release.String()] = op.status(r.releases[release])
	}
	errs = append(errs, r.managed.save(r.releases))
	r.cfg.Report(r.report.problems, r.report.others)
	r.trimCache(r.desired)
	r.statuses.Store(&statuses)
	r.reconciled.Notify()
	return errors.Join(errs...) // the releases are independent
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

	releases := slices.Collect(maps.Keys(histories))
	releases = slices.AppendSeq(releases, maps.Keys(r.desired.charts))
	for _, release := range releases {
		if r.releases[release] == nil {
			r.releases[release] = &releaseState{}
		}
		// After a start and after each operation, no Helm process of the node is working on the release.
		if state := r.releases[release]; first || state.idleRevision < 0 {
			state.idleRevision = histories[release].last().number
		}
	}

	for release, state := range r.releases {
		if r.desired.charts[release] != nil {
			r.managed.add(release.String())
			continue
		}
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
	if state.absentSince.IsZero() {
		state.absentSince = r.now
	}

	mark, err := r.cfg.Applier.Mark(ctx, op.release)
	if err != nil {
		return err
	}

	// Some releases are never removed, however long their documents are missing.
	longAbsence := absence{mark: mark, mayReturn: false}
	if planRemoval(op.history, longAbsence) == stepNone {
		if state.isRunning() {
			return nil
		}
		return r.abandon(ctx, op)
	}

	left := returnWindow - r.now.Sub(state.absentSince)
	a := absence{mark: mark, mayReturn: left > 0}
	if op.history.isInstalled() {
		// An unreadable revision delays the removal only during returnWindow. After that, the removal
		// itself reports the error.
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
	// The remedy for an immutable field is to remove the file for a moment. The release is then
	// installed afresh, because a restore would bring the old objects back.
	op.restorable = op.history.last().status == statusDeployed && !state.blockedByImmutable
	r.startIfDue(ctx, op, state)
	return nil
}

// abandon stops managing a release that stays without its document. Limited users may change it from now on, and
// can thereby make an earlier revision the last trusted one. So no earlier revision may permit a removal either.
func (r *round) abandon(ctx context.Context, op *operation) error {
	for _, earlier := range op.history {
		if earlier == op.history.last() || earlier.origin != originCreated || earlier.exempt {
			continue
		}
		if err := r.patchRevision(ctx, op.release.Namespace, earlier, map[string]any{exemptLabel: "false"}, nil); err != nil {
			return err
		}
	}
	r.managed.forget(op.release)
	return nil
}

// syncChart plans the step of a release with a document, starts it if it is due, and repairs missing objects.
func (r *round) syncChart(ctx context.Context, op *operation) error {
	state := r.releases[op.release]
	defer r.report.addChart(op, state)
	state.absentSince = time.Time{}
	state.departure = departure{}

	state.setDigest(op.goal.Digest)
	state.blockedByImmutable = op.goal.Immutable || applier.MentionsImmutable(op.lastFailure(state).Message)

	if !state.isRunning() {
		op.step = plan(op.goal, op.history, op.history.last().number <= state.idleRevision)
		if err := r.markForPruning(ctx, op); err != nil {
			return err
		}
		if r.hasValues(ctx, op, state) {
			r.startIfDue(ctx, op, state)
		}
	}
	return r.syncObjects(ctx, op, state)
}

// hasValues loads the values if the step needs them, and reports whether they are those of the goal.
func (r *round) hasValues(ctx context.Context, op *operation, state *releaseState) bool {
	if op.step != stepInstall && op.step != stepUpgrade && op.step != stepClear {
		return true
	}

	var err error
	op.values, err = op.loadValues(ctx)
	if err == nil {
		err = op.checkValuesSecrets(r.desired.docs)
	}
	if err == nil && op.values.digest != op.goal.Digest {
		// Either a Secret is about to be applied, or a new goal is about to follow its change.
		err = &fieldError{field: "spec.valuesSecrets", message: "the values are not those of the applied revision", hint: "edit the file", missing: true}
	}
	if err == nil {
		return true
	}

	if !r.now.Before(state.notBefore) {
		state.fail(err)
	}
	r.wakeAfter(state.notBefore.Sub(r.now))
	return false
}

// markForPruning records on the last revision that this node has a document for the release, and whether the
// document is exempt from pruning.
func (r *round) markForPruning(ctx context.Context, op *operation) error {
	mark, err := r.cfg.Applier.Mark(ctx, op.release)
	if err != nil {
		return err
	}
	last := op.history.last()
	exempt := applier.Exempt(op.chart.doc.Meta())
	isCurrent := last.mark == mark && last.exempt == exempt
	if last.origin == "" || op.step == stepWait || isCurrent {
		return nil
	}

	labels := map[string]any{markLabel: mark, exemptLabel: nil}
	if exempt {
		labels[exemptLabel] = "false"
	}
	return r.patchRevision(ctx, op.release.Namespace, last, labels, nil)
}

func (r *round) startIfDue(ctx context.Context, op *operation, state *releaseState) {
	if op.step == stepNone || op.step == stepWait {
		state.forgetFailures()
		return
	}
	if left := state.notBefore.Sub(r.now); left > 0 {
		r.wakeAfter(left)
		return
	}
	if r.mayStart(op) {
		r.start(ctx, op, state)
	}
}

func (r *round) start(ctx context.Context, planned *operation, state *releaseState) {
	r.cfg.Log.Info("starting an operation on a release", "op", planned.step, "name", planned.release.String())
	op := *planned // the goroutine needs a copy, because the round still reads planned
	op.failures = state.failures
	op.isRepeating = state.isRepeating
	opCtx, cancel := context.WithCancel(ctx)
	state.step = op.step
	state.started = r.now
	state.cancel = cancel
	c := r.Controller
	c.running.Go(func() {
		err := op.run(opCtx)
		select {
		case c.results <- result{release: op.release, err: err, cancelled: opCtx.Err() != nil}:
		case <-ctx.Done():
		}
	})
}
