package helmchart

import (
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/chartfiles"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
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

// addChart adds the problems of a release that has a document.
func (r *report) addChart(op *operation, state *releaseState) {
	doc := op.chart.doc
	for _, missing := range state.objects.missing {
		r.others = append(r.others, missing.problem(doc))
	}

	if op.history.last().skipsSchema {
		r.others = append(r.others, doc.Warning(health.HelmSchemaSkipped, "spec.chart",
			"a values.schema.json of the chart is skipped, because it refers to another schema, which Helm does not load",
			"check the values against the chart's documentation; if the chart is yours, copy that schema into its values.schema.json"))
	}

	f := op.lastFailure(state)
	fieldErr, _ := errors.AsType[*fieldError](state.err)
	switch {
	case fieldErr != nil && fieldErr.missing && state.failures <= missingGraceAttempts:
		// The missing object may be applied in a moment.
	case state.err != nil:
		r.problems = append(r.problems, problemOf(doc, state.err))
	case f != failure{}:
		r.addFailure(op, f)
	case op.step == stepWait:
		r.others = append(r.others, doc.Warning(health.HelmReleaseBusy, "",
			fmt.Sprintf("another Helm command has left release %s in the state %s", op.release, op.history.last().status),
			`wait for that command; if it was interrupted, run "holdfast restart"`))
	}
}

// problemOf returns the problem for an error after which a command is repeated.
func problemOf(doc manifest.Document, err error) manifest.Problem {
	if fieldErr, ok := errors.AsType[*fieldError](err); ok {
		return doc.Problem(manifest.ReasonHelm, fieldErr.field, fieldErr.message, fieldErr.hint)
	}
	if _, missing, ok := strings.Cut(err.Error(), "missing in charts/ directory: "); ok {
		return doc.Problem(manifest.ReasonHelm, "spec.chart", "the chart's charts/ does not have its dependencies: "+missing,
			chartfiles.VendorHint)
	}
	return doc.Problem(manifest.ReasonHelm, "", err.Error(), retryHint(applier.IsTransient(err.Error())))
}

func retryHint(transient bool) shellword.Remedy {
	if transient {
		return "retrying"
	}
	return "fix the chart or its values; retrying"
}

// addFailure adds a failure that is recorded in a revision.
func (r *report) addFailure(op *operation, f failure) {
	hint := retryHint(f.Passing)
	if op.goal.isExhausted(op.history) {
		if op.goal.Watched {
			return
		}
		hint = "fix the chart or its values, or change the annotation " + rollout.RetryAnnotation + " to try again"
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
