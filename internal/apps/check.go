package apps

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/apps/writers"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/pullerror"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// quietTime is how long a change may be blocked without a report, because another application or a
	// controller may be about to provide what it lacks.
	quietTime = 5 * time.Second
	// The backoff of a failed rendering. Package pullerror has that of a pull.
	minFetchBackoff, maxFetchBackoff = 2 * time.Second, 5 * time.Minute
)

// A plan is a step from the active revision to another, with the results of its checks so far. It shares
// nothing mutable with the record, so another goroutine can work on a copy.
type plan struct {
	from, to revision.Revision
	// exact is set if to has run before, and is to run the same images.
	exact bool
	// refresh are the tags to resolve again, whatever their pull policy.
	refresh []string
	// dryRun is set if those tags must be resolved without a pull.
	dryRun bool
	// rejected has the digests of each tag that the plan must not move to, and skipped those that it has met.
	rejected map[string][]string
	skipped  revision.Pins
	// fallbackPins replace a rejected digest if the active revision has no pin for its tag yet.
	fallbackPins revision.Pins
	// undoes is set if the owner has undone the edit that is on trial.
	undoes bool
	// wasGood is set if a good revision had the files of to, and inherited if they were pending at an upgrade.
	wasGood, inherited bool
	// These are the fields of the same names in [datacheck.Edit].
	application            string
	hasFailed, neverWorked bool
	withoutData            bool
	awaited                []poddata.Location
	// otherWaits are the changes of other applications that wait only for ports. wait is set if this one does.
	otherWaits []portWait
	wait       *portWait

	edit rollout.Edit
	// rendered and pulled spare the next attempt the costly steps.
	rendered, pulled bool
	// outdated is set if the last attempt has found no problem, but has taken so long that it must be repeated.
	outdated bool
	// problems are why the last attempt has failed. fetchFailed is set if a costly step was the cause.
	problems    []manifest.Problem
	fetchFailed bool
	// pullErr is set if that step was a pull.
	pullErr error
	// movesNoData tells the Controller, during a pull, that the active revision may run meanwhile. It is the one
	// field that the copies of a plan share, and is nil outside a check.
	movesNoData *atomic.Bool
	// losesData is set if the last attempt has found that the plan would start a program without its data.
	losesData bool
	// vacated is [datacheck.Findings.Vacated].
	vacated bool
	// immutable are the objects whose deletion is all that the plan waits for.
	immutable []manifest.Key
}

// evaluate makes one attempt at the checks of a plan. others are the workloads of the other applications.
// It is safe for concurrent use.
func (c *Controller) evaluate(ctx context.Context, p plan, others []manifest.Document) plan {
	p.problems = nil
	p.immutable = nil
	p.wait = nil
	p.fetchFailed = false
	p.pullErr = nil

	if p.isFirst() && p.inherited {
		p.problems = p.heldByUpgrade()
		return p
	}
	if p.isFirst() {
		return c.evaluateFirst(ctx, p)
	}
	if len(p.to.Documents) == 0 {
		p.problems = []manifest.Problem{errorProblem(p.from.Documents[0], errors.New("that revision has no object that can return"))}
		return p
	}
	if !p.rendered {
		if problem := c.render(ctx, &p); problem != nil {
			return p.withFetchProblem(problem)
		}
	}
	p.edit.Others = others
	p.edit.RestartOnChange = c.cfg.RestartOnChange
	losses := c.checkData(ctx, &p) // also an unchecked edit may leave data behind
	isLossKnown := p.losesData
	p.losesData = len(losses) > 0
	if rollout.SkipsPreflight(p.to.Documents) {
		// Without a pull, it is unknown whether a tag still names the image that was rolled back.
		p.unpin(slices.DeleteFunc(p.edit.Images(), func(image rollout.Image) bool { return len(p.rejected[image.Container.Image]) > 0 }))
		return p
	}

	findings, err := checkEdit(ctx, &c.data, p.edit, p.to.Documents, c.Declarations())
	if err != nil {
		p.problems = []manifest.Problem{errorProblem(p.from.Documents[0], err)}
		return p
	}
	if len(losses)+len(findings.Problems) > 0 {
		p.problems = slices.Concat(datacheck.DeferCopy(losses, findings.Problems), findings.All())
		// A copy of the data is wasted if an image then holds the edit. The first attempt reports the loss without delay.
		if isLossKnown && len(findings.Problems) == 0 && !p.pulled {
			return c.pullBeforeCopy(ctx, p, findings.Images)
		}
		return p
	}

	if !p.pulled {
		if p.movesNoData != nil {
			p.movesNoData.Store(!p.vacated && slices.Equal(p.to.LeftBehind, p.from.LeftBehind))
		}
		began := time.Now()
		if problem := c.pull(ctx, &p, findings.Images); problem != nil {
			return p.withFetchProblem(problem)
		}
		if time.Since(began) > rollout.PollInterval {
			return c.evaluate(ctx, p, others) // the findings are outdated
		}
	}

	held := c.checkData(ctx, &p) // only a pulled image shows its VOLUME directories
	if len(held) == 0 {
		held = p.heldByUpgrade()
	}
	p.problems = slices.Concat(held, findings.All())
	if len(held) > 0 {
		return p
	}
	found := len(p.problems)
	if p = c.checkPorts(ctx, p, p.edit); len(p.problems) > found {
		return p
	}

	for _, rejection := range findings.Immutable {
		p.immutable = append(p.immutable, rejection.Key)
	}
	if p.edit.Restart {
		return p
	}
	p.to.Replaced = slices.DeleteFunc(findings.Replaced, func(key manifest.Key) bool {
		_, isDocument := rollout.Find(p.from.Documents, key)
		return isDocument // the applier replaces its own objects
	})
	return p
}

// pullBeforeCopy pulls the images of a plan that is held for its data. A failure becomes the plan's first problem.
func (c *Controller) pullBeforeCopy(ctx context.Context, p plan, images []rollout.Image) plan {
	if p.movesNoData != nil {
		p.movesNoData.Store(false)
	}
	held := p.problems
	if problem := c.pull(ctx, &p, images); problem != nil {
		problem.Hint = strings.TrimPrefix(problem.Hint+"; solve this before you copy any data", "; ")
		p = p.withFetchProblem(problem)
		p.problems = append(p.problems, held...)
	}
	return p
}

// checkEdit is [rollout.Cluster.Check] with the check for pods that would wait for data; see [dataWaitCheck].
func checkEdit(ctx context.Context, data *datacheck.Checker, e rollout.Edit, sources []manifest.Document, declared *writers.Declarations) (rollout.Findings, error) {
	findings, err := data.Cluster.Check(ctx, e)
	if err != nil {
		return findings, err
	}
	waits, err := dataWaitCheck{edit: e, sources: sources, interrupted: findings.Interrupted, declared: declared}.run(ctx, data)
	findings.Problems = append(findings.Problems, waits...)
	return findings, err
}

// startsFrom reports whether a plan was made while a revision was active.
func (p plan) startsFrom(r *revision.Revision) bool {
	return r.Number == p.from.Number && r.Digest() == p.from.Digest()
}

func (p plan) withFetchProblem(problem *manifest.Problem) plan {
	p.problems = []manifest.Problem{*problem}
	p.fetchFailed = true
	return p
}

func errorProblem(at manifest.Document, err error) manifest.Problem {
	return at.Problem(manifest.ReasonNotApplied, "", err.Error(), "retrying")
}

// render finds the objects and the pins that a plan changes.
func (c *Controller) render(ctx context.Context, p *plan) *manifest.Problem {
	p.edit = rollout.Edit{Before: p.from.Documents, After: p.to.Documents}
	if c.cfg.Charts != nil {
		var problem *manifest.Problem
		if p.edit, problem = c.cfg.Charts.Render(ctx, versionOf(&p.from), versionOf(&p.to)); problem != nil {
			return problem
		}
	}
	if problem := c.refreshPins(ctx, p); problem != nil {
		return problem
	}
	p.to.Adopted = nil
	for _, d := range (rollout.Edit{Before: p.to.Documents, After: p.edit.After}).Added() {
		if _, wasDocument := rollout.Find(p.from.Documents, d.Key); wasDocument || slices.Contains(p.from.Adopted, d.Key) {
			p.to.Adopted = append(p.to.Adopted, d.Key)
		}
	}
	p.to.Describe(p.edit.After)
	p.rendered = true
	return nil
}

func versionOf(r *revision.Revision) helmchart.Version {
	return helmchart.Version{Documents: r.Documents, Digests: r.Charts, Restore: r.Restored}
}

// others returns the workloads whose needs a plan must not take away.
//
// An application that has a change pending counts with that change, or else two applications could never
// rename a key together. What its active revision needs is retained: see [retain]. For the same reason
// the rollback of files cannot harm any other application.
func (c *Controller) others(a *application, p plan) []manifest.Document {
	if p.to.Restored && p.exact && len(p.from.Charts) == 0 {
		return nil
	}

	docs := slices.Clone(c.input.staticPods)
	for _, other := range c.sorted() {
		switch {
		case other == a:
		case other.forward != nil && other.forward.plan.rendered:
			docs = append(docs, other.forward.plan.edit.After...)
		default:
			docs = append(docs, other.objects...)
		}
	}
	return docs
}

// A check evaluates a plan in the background, and repeats that until the plan passes. A nil check is due.
type check struct {
	plan plan
	// change and source are what a forward plan was made for.
	change revision.Change
	source string

	began  time.Time
	passed bool
	// isDownloading is set once an attempt that moves no data has waited for a download, which may take hours.
	isDownloading bool
	// cancel and result belong to the running attempt, and are nil between attempts.
	cancel context.CancelFunc
	result chan plan
	// pullFailures counts the attempts that have failed at a pull, and failures the others.
	failures, pullFailures int
	retryAt                time.Time
}

func newCheck(p plan) *check {
	p.movesNoData = new(atomic.Bool)
	return &check{plan: p, began: time.Now()}
}

func (c *Controller) startCheck(ctx context.Context, a *application, k *check) {
	ctx, cancel := context.WithCancel(ctx)
	result := make(chan plan, 1) // buffered, because an abandoned attempt has no receiver
	k.cancel = cancel
	k.result = result

	k.plan.otherWaits = c.portWaits(a)
	k.plan.application = a.name
	k.plan.hasFailed = a.Phase == revision.Failed
	k.plan.neverWorked = k.plan.hasFailed && a.Fallback == nil
	p, others := k.plan, c.others(a, k.plan)
	c.running.Go(func() {
		defer cancel()
		result <- c.evaluate(ctx, p, others)
		c.wake.Notify()
	})
}

func (k *check) state() revision.CheckState {
	switch {
	case k == nil:
		return revision.CheckDue
	case k.passed:
		return revision.CheckPassed
	case k.result != nil:
		return revision.CheckRunning
	case time.Now().Before(k.retryAt):
		return revision.CheckBlocked
	default:
		return revision.CheckDue
	}
}

// collect records the result of the running attempt, and reports whether it has ended.
func (k *check) collect() bool {
	if k == nil || len(k.result) == 0 {
		return false
	}
	k.plan = <-k.result
	k.result = nil
	k.cancel = nil
	k.conclude()
	return true
}

// fail blocks a plan that has passed, but could not be applied.
func (k *check) fail(at manifest.Document, err error) {
	k.plan.problems = []manifest.Problem{errorProblem(at, err)}
	k.conclude()
}

func (k *check) conclude() {
	k.passed = len(k.plan.problems) == 0 && !k.plan.outdated
	// The data may be another by the time a problem ends, unless the owner only has to delete an object.
	if len(k.plan.problems) > 0 && len(k.plan.immutable) == 0 {
		k.plan.withoutData = false
	}

	var backoff time.Duration
	switch {
	case k.plan.outdated:
		k.plan.outdated = false
	case k.plan.pullErr != nil:
		k.pullFailures++
		backoff = pullerror.Backoff(k.pullFailures, k.plan.pullErr)
	case k.plan.fetchFailed:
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
	case !k.isOverdue() && (k.result != nil || k.retryAt.Sub(k.began) > quietTime):
		return k.began.Add(quietTime)
	case k.result != nil:
		return time.Time{}
	default:
		return k.retryAt
	}
}

// isUndecided reports whether a check exists, has found no problem so far, and is about to end.
func (k *check) isUndecided() bool {
	return k != nil && len(k.plan.problems) == 0 && (!k.isDownloading || k.result == nil)
}

func (k *check) isOverdue() bool { return k != nil && time.Since(k.began) >= quietTime }

// problems returns why the check has not passed, once that is worth a report.
func (k *check) problems() []manifest.Problem {
	if !k.isOverdue() {
		return nil
	}
	return k.plan.problems
}

func (k *check) immutable() []manifest.Key {
	if k == nil {
		return nil
	}
	return k.plan.immutable
}

// drop cancels the running attempt of a check, and forgets the check.
func drop(k **check) {
	if *k != nil && (*k).cancel != nil {
		(*k).cancel()
	}
	*k = nil
}

// collectChecks receives the results of the checks. A step that follows from them needs fresh facts.
func (a *application) collectChecks() {
	for _, k := range []*check{a.forward, a.back} {
		if k.collect() {
			if k.change == revision.Edited {
				a.AwaitedStores = k.plan.awaited
			}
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
		a.lastHold = hold{source: forward.source, problems: forward.plan.problems}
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
