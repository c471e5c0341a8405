package apps

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// quietTime is how long a change may be blocked without a report, because another application or a
	// controller may be about to provide what it lacks.
	quietTime = 5 * time.Second
	// The backoff of a failed rendering. Package pullerror has that of a pull.
	minFetchBackoff, maxFetchBackoff = 2 * time.Second, 5 * time.Minute
)

// A check evaluates a plan in the background, and repeats that until the plan passes. Each evaluation is an attempt.
// If an edit names an image that has yet to be pushed, each attempt fails at the pull, the application is held, and
// the next attempt follows after a backoff. The first attempt after the push passes, and the Controller applies the plan.
//
// A nil check has not begun, and so is due.
type check struct {
	// plan and result are from the last attempt that has ended.
	plan   plan
	result result
	passed bool
	// change is the cause of the plan, and source the digest of the files at that time. If either changes, the check
	// is dropped. The check of a rollback has neither.
	change revision.Change
	source string
	// began is when the first attempt started. Problems are reported only after quietTime.
	began time.Time

	// isOutdated is set if another application has applied an edit with larger requests since the last attempt began.
	// The capacity that the attempt has counted on may be gone, so a plan that stops a serving pod is checked again.
	isOutdated bool

	// movesNoData is set by an attempt before it pulls, if the edit leaves all data where it is.
	movesNoData atomic.Bool
	// isDownloading is set while such an attempt waits for a download. After a boot or a start, the active revision
	// normally waits for the check. A download may take hours, so the revision then starts meanwhile.
	isDownloading bool
	// lacksImage is set when the running attempt waits for a download, and is cleared when the next attempt starts. The
	// status of a slow check or a delayed rollback then says that it waits for images.
	lacksImage bool

	// cancel and running belong to the running attempt, and are nil between attempts.
	cancel  context.CancelFunc
	running chan attempt
	// pullFailures counts the attempts that have failed at a pull, and failures the others. Each has its own backoff,
	// which ends at retryAt.
	failures, pullFailures int
	retryAt                time.Time
}

type attempt struct {
	plan   plan
	result result
}

func newCheck(p plan) *check { return &check{plan: p, began: time.Now()} }

func (c *Controller) startCheck(ctx context.Context, a *application, k *check) {
	ctx, cancel := context.WithCancel(ctx)
	running := make(chan attempt, 1) // buffered, because an abandoned attempt has no receiver
	k.cancel = cancel
	k.running = running
	k.passed = false
	k.isOutdated = false
	k.lacksImage = false

	p, r := k.plan, c.circumstances(a, k.plan)
	r.LossReported = len(k.result.Data.Problems) > 0
	r.History.Earlier = k.result.Data.Comparisons
	c.running.Go(func() {
		result := c.evaluateAtRest(ctx, &p, r, &k.movesNoData)
		if len(result.problems) == 0 {
			if err := c.deleteMovedWorkloads(ctx, p.edit, r.History); err != nil {
				result = failure(p.to.Documents[0], err)
			}
		}
		running <- attempt{p, result}
		c.wake.Notify()
	})
}

func (k *check) state() revision.CheckState {
	switch {
	case k == nil, k.passed && k.isOutdated && k.result.Interrupts:
		return revision.CheckDue
	case k.passed:
		return revision.CheckPassed
	case k.running != nil:
		return revision.CheckRunning
	case time.Now().Before(k.retryAt):
		return revision.CheckBlocked
	default:
		return revision.CheckDue
	}
}

// collect records the result of the running attempt, and reports whether it has ended.
func (k *check) collect() bool {
	if len(k.running) == 0 {
		return false
	}
	ended := <-k.running
	k.plan = ended.plan
	k.result = ended.result
	k.running = nil
	k.cancel()
	k.cancel = nil
	k.conclude()
	return true
}

// fail blocks a plan that has passed, but could not be applied.
func (k *check) fail(at manifest.Document, err error) {
	k.result = failure(at, err)
	k.conclude()
}

func (k *check) conclude() {
	k.passed = len(k.result.problems) == 0
	// With --without-data, the owner gives up the data that exists now. If another problem holds the edit for days, the
	// application writes more meanwhile, so the owner must repeat the command. The consent lasts if the owner only has
	// to delete an object with an immutable field, which is the next step of the same job.
	if len(k.result.problems) > 0 && len(k.immutable()) == 0 {
		k.plan.withoutData = false
	}

	var backoff time.Duration
	switch fetch := k.result.fetch; {
	case fetch != nil && fetch.pull != nil:
		k.pullFailures++
		backoff = pullerror.Backoff(k.pullFailures, fetch.pull)
	case fetch != nil:
		k.failures++
		backoff = retry.JitteredBackoff(k.failures, minFetchBackoff, maxFetchBackoff)
	default:
		k.failures++
		backoff = retry.Backoff(k.failures, minBackoff, maxBackoff)
	}
	k.retryAt = time.Now().Add(backoff)
}

// retryNow makes the check due. The backoff of its pulls continues afterwards, or else each edit of another
// application would cost a dozen attempts of the registry's rate limit.
func (k *check) retryNow() {
	if k != nil {
		k.failures = 0
		k.retryAt = time.Time{}
	}
}

// wakeAt returns when the check must be repeated or reported, or zero.
func (k *check) wakeAt() time.Time {
	switch {
	case k == nil:
		return time.Time{}
	case !k.isOverdue() && (k.running != nil || k.retryAt.Sub(k.began) > quietTime):
		return k.began.Add(quietTime)
	case k.running != nil:
		return time.Time{}
	default:
		return k.retryAt
	}
}

// isUndecided reports whether a check exists, has found no problem so far, and is about to end.
func (k *check) isUndecided() bool {
	return k != nil && len(k.result.problems) == 0 && (!k.isDownloading || k.running == nil)
}

func (k *check) isOverdue() bool { return k != nil && time.Since(k.began) >= quietTime }

// problems returns why the check has not passed, once that is worth a report.
func (k *check) problems() []manifest.Problem {
	if !k.isOverdue() {
		return nil
	}
	return k.result.problems
}

func (k *check) immutable() []manifest.Key {
	if k == nil {
		return nil
	}
	return k.result.Immutable()
}

// drop cancels the running attempt of a check, and forgets the check.
func drop(k **check) {
	if *k != nil && (*k).cancel != nil {
		(*k).cancel()
	}
	*k = nil
}

// checks returns the checks that exist.
func (a *application) checks() []*check {
	return slices.DeleteFunc([]*check{a.forward, a.back}, func(k *check) bool { return k == nil })
}

// collectChecks receives the results of the checks. A step that follows from them needs fresh facts.
func (a *application) collectChecks() {
	for _, k := range a.checks() {
		if k.collect() {
			a.invalidate()
			a.desired = nil // a Secret with values may have changed that only the new revision names
			if k.passed || len(k.immutable()) > 0 {
				a.observeSoon()
			}
		}
	}
}

// A hold is the problems of an edit, and the digest of the source that has them.
type hold struct {
	source   string
	problems []manifest.Problem
}

// dropStaleChecks cancels the checks whose plan is no longer wanted, and reports whether there were any.
func (a *application) dropStaleChecks(f revision.Facts) bool {
	forward, back := a.forward, a.back
	if !a.isSuspended() {
		a.lastHold = hold{}
	} else if forward != nil && forward.change == revision.Edited {
		a.lastHold = hold{source: forward.source, problems: forward.result.problems}
	}

	if k := a.forward; k != nil && (a.isSuspended() || k.change != a.Change(f) || k.source != f.Source) {
		drop(&a.forward)
	}
	if a.isSuspended() || a.Phase != revision.Failed || a.Obstacle(f) != "" {
		drop(&a.back)
	}
	return a.forward != forward || a.back != back
}

func (a *application) dropChecks() {
	drop(&a.forward)
	drop(&a.back)
}
