package helmchart

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// missingGraceAttempts is the number of attempts for which a missing object is not reported.
// The object may be in the same file as the chart, and about to be applied.
const missingGraceAttempts = 2

// A report collects the problems of one reconcile.
type report struct {
	problems []manifest.Problem
	// others are the problems that have their own code and severity.
	others []health.Problem
}

func (o *operation) object() health.Object {
	return health.Object{Kind: chartKind, Namespace: o.release.Namespace, Name: o.release.Name}
}

// addRemoval adds the problem of a release without a document, if it has one.
func (r *report) addRemoval(op *operation, state *releaseState) {
	if state.err != nil {
		r.problems = append(r.problems, manifest.Problem{
			Reason: manifest.ReasonHelm, Object: op.object(),
			Message: state.err.Error(), Hint: "retrying; `holdfast helm uninstall` would erase the data of its claims",
		})
	}
}

func (r *report) addDeferredRemoval(op *operation, cause string) {
	r.others = append(r.others, health.Problem{
		Code: health.HelmRemovalPending, Severity: health.Warning, Object: op.object(),
		Message: "its file is gone, and the release is uninstalled five minutes later, because " + cause,
		Hint:    "wait, or put the file back to retain the release",
	})
}

// addWait adds a step that waits for other releases.
func (r *report) addWait(op *operation, cause string) {
	message := fmt.Sprintf("the %s waits for %s", op.step.noun(), cause)
	const hint = "wait; a hook takes at most the timeout of its chart"
	p := health.Problem{Code: health.HelmReleaseBusy, Severity: health.Warning, Object: op.object(), Message: message, Hint: hint}
	if op.chart != nil {
		p = op.chart.doc.Warning(health.HelmReleaseBusy, "", message, hint)
	}
	r.others = append(r.others, p)
}

func (r *report) addInvalidConfig(op *operation, file string) {
	message := fmt.Sprintf("the chart is not installed or upgraded while its HelmChartConfig in %s is invalid", file)
	r.others = append(r.others, op.chart.doc.Warning(health.ManifestNotApplied, "", message, "correct that file"))
}

// addChart adds the problems of a release that has a document.
func (r *report) addChart(op *operation, state *releaseState) {
	doc := op.chart.doc
	for _, missing := range state.objects.missing {
		r.others = append(r.others, missing.problem(doc))
	}

	f := op.history.last().failure
	isRunningHelm := state.isRunning() && state.step != stepProve
	hasNewRevision := isRunningHelm && f == (failure{})
	if n := len(op.history); hasNewRevision && n > 1 {
		// The running operation has added a revision, so the failure is on the revision before it.
		f = op.history[n-2].failure
	}

	trial := rollout.Trial{RolledBack: f.RolledBack, Failure: &rollout.Failure{Message: f.Message, Log: f.Log}}
	fieldErr, isFieldErr := errors.AsType[*fieldError](state.err)
	blocked, isBlocked := errors.AsType[*blockedError](state.err)
	unrestorable, isUnrestorable := errors.AsType[*unrestorableError](state.err)
	hasFailed := f != failure{} && f.Digest == op.values.digest
	switch {
	case isBlocked:
		hint := "the upgrade is not started, and the last good version stays active; " + blocked.problem.Hint
		r.problems = append(r.problems, doc.Problem(blocked.problem.Reason, "", blocked.Error(), strings.TrimSuffix(hint, "; ")))
	case isUnrestorable:
		r.others = append(r.others, trial.Problem(doc, unrestorable.obstacle))
	case isFieldErr && fieldErr.missing && state.failures <= missingGraceAttempts:
		// The missing object may be applied in a moment.
	case isFieldErr:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, fieldErr.field, fieldErr.message, fieldErr.hint))
	case state.err != nil && transientMessage.MatchString(state.err.Error()):
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", state.err.Error(), "retrying"))
	case state.err != nil:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", state.err.Error(), "fix the chart or its values; retrying"))
	case hasFailed && (f.RolledBack || f.Obstacle != ""):
		r.others = append(r.others, trial.Problem(doc, f.Obstacle))
	case hasFailed:
		r.addFailure(op, f)
	case op.step == stepWait:
		r.others = append(r.others, doc.Warning(health.HelmReleaseBusy, "",
			fmt.Sprintf("another Helm command has left release %s in the state %s", op.release, op.history.last().status),
			`wait for that command; if it was interrupted, run "holdfast restart"`))
	}
}

// addFailure adds a recorded failure for which the trial has neither a rollback nor an obstacle to report.
func (r *report) addFailure(op *operation, f failure) {
	g := goal{digest: op.values.digest, retries: op.chart.retries()}
	hint := "fix the chart or its values, or change the annotation " + retryAnnotation + " to try again"
	_, isDeployed := op.history.lastWith(statusDeployed)
	switch {
	case op.history.last().status == statusRollingBack:
		hint = "the release is returning to its last good version"
	case !g.isExhausted(op.history) && f.Passing:
		hint = "retrying"
	case !g.isExhausted(op.history):
		hint = "fix the chart or its values; retrying"
	case isDeployed && !op.isGuarded(op.chart):
		hint += `; with "automaticRollback: true" in its configuration, the node checks an upgrade first, and rolls back only where no data is at risk`
	}

	p := op.chart.doc.Problem(manifest.ReasonHelm, "", f.Message, hint)
	if f.Log == (health.Log{}) {
		r.problems = append(r.problems, p)
		return
	}

	p.Code = health.HelmReleaseFailed
	p.Severity = health.Error
	p.Log = f.Log
	r.others = append(r.others, p)
}
