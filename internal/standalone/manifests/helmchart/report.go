package helmchart

import (
	"errors"
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// missingGrace is the number of attempts for which a missing object is no problem:
// it may be in the same file as the chart.
const missingGrace = 2

// A report collects the problems of one reconcile.
type report struct {
	problems []manifest.Problem
	warnings []health.Problem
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
	switch {
	case isLocated && located.missing && state.failures <= missingGrace:
	case isLocated:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, located.field, located.message, located.hint))
	case state.err != nil:
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", state.err.Error(), "fix the chart or its values; retrying"))
	case f != failure{} && f.Digest == op.values.digest:
		hint := "fix the chart or its values, or change the annotation " + retryAnnotation + " to try again"
		r.problems = append(r.problems, doc.Problem(manifest.ReasonHelm, "", f.Message, hint))
	case op.step == stepWait:
		r.warnings = append(r.warnings, doc.Warning(health.HelmReleaseBusy, "",
			fmt.Sprintf("another Helm command has left release %s in the state %s", op.release, op.history.last().status),
			`wait for that command; if it was interrupted, run "holdfast restart"`))
	}
}
