package apps

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A result is what one attempt at the checks of a plan has found.
type result struct {
	preflight.Findings
	// problems hold the plan. fetch is set if the first of them is that of a rendering or a pull.
	problems []manifest.Problem
	fetch    *fetchError
}

// A fetchError is the failure of a costly step.
type fetchError struct {
	problem manifest.Problem
	// pull is nil for a rendering.
	pull error
}

func (e *fetchError) Error() string { return e.problem.Summary() }

// retrying is the remedy of an error that the next attempt may not have.
const retrying = "retrying"

// failure returns the result of an attempt that has ended with an error.
func failure(at manifest.Document, err error) result {
	if fetch, ok := errors.AsType[*fetchError](err); ok {
		return result{problems: []manifest.Problem{fetch.problem}, fetch: fetch}
	}
	return result{problems: []manifest.Problem{at.Problem(manifest.ReasonNotApplied, "", err.Error(), retrying)}}
}

// circumstances returns what the checks of a plan need to know of its application and of the others.
func (c *Controller) circumstances(a *application, p plan) preflight.Request {
	r := preflight.Request{History: a.DataHistory(a.name), First: p.isFirst(), PortWaits: c.portWaits(a)}
	if r.First {
		return r
	}
	r.Works = a.Works()
	r.Others = c.others(a, p)
	r.History.Neighbors = slices.Concat(c.input.staticPods, c.objectsOfOthers(a))
	for _, other := range c.sorted() {
		r.History.NeighborsDown = append(r.History.NeighborsDown, other.DownWorkloads...)
		switch {
		case other == a:
		case len(other.KeptPlaces) > 0:
			r.Admitted = append(r.Admitted, other.objects...)
		case other.Phase == revision.OnTrial && !other.isSuspended():
			r.Admitted = append(r.Admitted, other.growing...)
		}
	}
	return r
}

// evaluate makes one attempt at the checks of a plan. r is from [Controller.circumstances]. Before a pull, evaluate sets
// movesNoData if the edit leaves all data where it is. It is safe for concurrent use.
func (c *Controller) evaluate(ctx context.Context, p *plan, r preflight.Request, movesNoData *atomic.Bool) result {
	if len(p.to.Documents) == 0 {
		return failure(p.from.Documents[0], errors.New("that revision has no object that can return"))
	}
	r.Sources = p.to.Documents
	if p.isFirst() {
		return c.evaluateFirst(ctx, p, r)
	}
	if !p.rendered {
		if err := c.render(ctx, p); err != nil {
			return failure(p.from.Documents[0], err)
		}
	}

	p.edit.Others = r.Others
	p.edit.RestartOnChange = c.cfg.Checks.RestartsOnChange()
	r.Edit = p.edit
	r.Declared = c.Declarations()
	r.Restores = p.to.Restored || p.wasGood
	r.History.Digest = func(image rollout.Image) string { return p.to.Pins.Get(image) } // the pull replaces the pins
	r.History.WithoutData = p.withoutData || p.givesUpData

	isOutdated := false
	r.Pull = nil
	if !p.pulled {
		r.Pull = func(ctx context.Context, f preflight.Findings) error {
			movesNoData.Store(len(f.Data.Problems)+len(f.Data.Verified) == 0 && !f.Data.Vacated && slices.Equal(f.Data.LeftBehind, p.from.LeftBehind))
			began := time.Now()
			err := c.pull(ctx, p, f.Images)
			isOutdated = time.Since(began) > rollout.PollInterval
			return err
		}
	}
	found, err := c.cfg.Checks.Check(ctx, r)
	p.to.LeftBehind = found.Data.LeftBehind
	p.vacated = found.Data.Vacated || (p.vacated && err != nil)

	switch {
	case err != nil:
		failed := failure(p.from.Documents[0], err)
		failed.Data = found.Data
		if failed.fetch != nil && len(found.Data.Problems) > 0 {
			failed.problems[0].Hint += "; solve this before you copy any data"
		}
		failed.problems = append(failed.problems, found.Data.Problems...)
		return failed
	case isOutdated:
		return c.evaluate(ctx, p, r, movesNoData)
	case rollout.SkipsPreflight(p.to.Documents):
		// Without a pull, it is unknown whether a tag still names the image that was rolled back.
		p.unpin(slices.DeleteFunc(p.edit.Images(), func(image rollout.Image) bool { return len(p.rejected[image.Container.Image]) > 0 }))
	case !p.edit.Restart:
		p.to.Replaced = slices.DeleteFunc(found.Replaced, func(key manifest.Key) bool {
			_, isDocument := rollout.Find(p.from.Documents, key)
			return isDocument // the applier replaces its own objects
		})
	}
	return result{Findings: found, problems: found.Problems()}
}

// render finds the objects and the pins that a plan changes.
func (c *Controller) render(ctx context.Context, p *plan) error {
	p.edit = rollout.Edit{Before: p.from.Documents, After: p.to.Documents}
	if c.cfg.Charts != nil {
		if err := c.resolveRanges(ctx, p); err != nil {
			return err
		}
		var problem *manifest.Problem
		if p.edit, problem = c.cfg.Charts.Render(ctx, versionOf(&p.from), versionOf(&p.to)); problem != nil {
			return &fetchError{problem: *problem}
		}
	}
	if err := c.refreshPins(ctx, p); err != nil {
		return err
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
