package helmchart

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

// missingGrace is the number of attempts for which a missing object is no problem:
// it may be in the same file as the chart.
const missingGrace = 2

// A report collects the problems of one reconcile.
type report struct {
	problems []manifest.Problem
	others   []health.Problem
}

// add adds the problem of a release, if it has one.
func (r *report) add(op *operation, state *releaseState) {
	if op.chart == nil {
		if state.err != nil {
			r.problems = append(r.problems, manifest.Problem{
				Reason: manifest.ReasonHelm, Object: health.Object{Kind: chartKind, Namespace: op.release.Namespace, Name: op.release.Name},
				Message: state.err.Error(), Hint: "retrying; `holdfast helm uninstall` would erase the data of its claims",
			})
		}
		return
	}
	doc, f := op.chart.doc, op.history.last().failure
	if n := len(op.history); state.cancel != nil && f == (failure{}) && n > 1 {
		f = op.history[n-2].failure // the running operation has added a revision
	}
	located, isLocated := errors.AsType[*fieldError](state.err)
	held, isHeld := errors.AsType[*heldError](state.err)
	hasFailed := f != failure{} && f.Digest == op.values.digest
	switch {
	case isHeld:
		hint := "the upgrade is not started, and the last good version stays active; " + held.problem.Hint
		r.problems = append(r.problems, doc.Problem(held.problem.Reason, "", held.Error(), strings.TrimSuffix(hint, "; ")))
	case isLocated && located.missing && state.failures <= missingGrace:
	case isLocated:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, located.field, located.message, located.hint))
	case state.err != nil:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", state.err.Error(), "fix the chart or its values; retrying"))
	case hasFailed && (f.RolledBack || f.Obstacle != ""):
		trial := rollout.Trial{RolledBack: f.RolledBack, Failure: &rollout.Failure{Message: f.Message, Log: f.Log}}
		r.others = append(r.others, trial.Problem(doc, f.Obstacle))
	case hasFailed:
		hint := "fix the chart or its values, or change the annotation " + retryAnnotation + " to try again"
		if _, isDeployed := op.history.lastWith(statusDeployed); isDeployed && !op.isGuarded(op.chart) {
			hint += `; with "automaticRollback: true" in its configuration, the node checks an upgrade first, and rolls back only where no data is at risk`
		}
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", f.Message, hint))
	case op.step == stepWait:
		r.others = append(r.others, doc.Warning(health.HelmReleaseBusy, "",
			fmt.Sprintf("another Helm command has left release %s in the state %s", op.release, op.history.last().status),
			`wait for that command; if it was interrupted, run "holdfast restart"`))
	}
}
