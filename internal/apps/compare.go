package apps

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A change may lead from one place to another that has the same files, as the undo of a move does if the new version has
// written nothing. But a program may write at any time, and many do when they stop. So the node stops those workloads,
// which the change replaces anyway, and compares again. If the places differ then, the active revision starts again.

// evaluateAtRest is evaluate, with that second comparison. If it has stopped workloads, they stay stopped until ctx is
// done, so the caller applies the plan before it cancels ctx.
func (c *Controller) evaluateAtRest(ctx context.Context, p *plan, r preflight.Request, movesNoData *atomic.Bool) result {
	found := c.evaluate(ctx, p, r, movesNoData)
	writers := found.Data.Writers
	if len(found.problems) > 0 || len(writers) == 0 {
		return found
	}

	err := c.with(ctx, p.application, func(_ context.Context, a *application) error {
		if a.isSuspended() {
			return a.checkRunning()
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		a.noteDataRisk()
		a.setRun(confirming)
		a.comparison = ctx.Done()
		return nil
	})
	if err == nil {
		workloads := slices.DeleteFunc(slices.Clone(p.edit.Before), func(d manifest.Document) bool { return !slices.Contains(writers, d.Key) })
		_, err = c.stopWorkloads(ctx, workloads, nil)
	}
	if err != nil {
		return failure(p.from.Documents[0], err)
	}

	r.History.CannotStop = true
	return c.evaluate(ctx, p, r, movesNoData)
}

// isComparing reports whether evaluateAtRest keeps workloads stopped.
func (a *application) isComparing() bool {
	select {
	case <-a.comparison:
		return false
	default:
		return a.comparison != nil
	}
}
