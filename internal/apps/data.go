package apps

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// reviewInterval is how often the node checks whether data that an edit has left behind has changed.
const reviewInterval = time.Minute

// reviewData ends the warnings that are over.
func (c *Controller) reviewData(ctx context.Context, a *application) {
	facts := c.facts(a)
	a.ReviewData(facts, a.objects)
	if !a.MayBeEdited(facts) {
		a.waived = ""
	}
	if len(a.Data.Emptied()) > 0 {
		a.wakeAt(time.Now().Add(time.Hour))
	}
	c.reviewLeftBehind(ctx, a)
}

// reviewLeftBehind forgets the data that was left behind, and has been deleted since.
func (c *Controller) reviewLeftBehind(ctx context.Context, a *application) {
	if a.Active == nil || len(a.Active.LeftBehind) == 0 {
		a.reviewAt = time.Time{}
		return
	}

	isDue := !a.reviewAt.IsZero() && !time.Now().Before(a.reviewAt)
	if isDue || a.reviewAt.IsZero() {
		a.reviewAt = time.Now().Add(reviewInterval)
	}
	a.wakeAt(a.reviewAt)
	if !isDue {
		return
	}

	active, left := a.Active, a.Active.LeftBehind
	c.running.Go(func() {
		remaining, err := c.cfg.Checks.Data.Review(ctx, left)
		if err == nil && !slices.Equal(remaining, left) {
			err = c.call(ctx, func(context.Context) error {
				if slices.Equal(active.LeftBehind, left) {
					active.LeftBehind = remaining
					a.invalidate()
				}
				return nil
			})
		}
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the data that an edit has left behind", "err", err)
		}
	})
}

// leftBehindProblems returns a warning for each workload that has left data behind. A chart stands for its workloads,
// and the application for those that have been removed.
func (a *application) leftBehindProblems() []health.Problem {
	if a.Active == nil {
		return nil
	}
	var problems []health.Problem
	for _, l := range a.Active.LeftBehind {
		if l.Quiet {
			continue
		}
		at := a.placeOf(rollout.ObjectOf(l.Workload))
		p := at.Warning(health.DataLeftBehind, "", "since an edit, "+l.String(), datacheck.LeftBehindRemedy)
		if at.Key != l.Workload && !helmchart.IsChart(at) {
			p = a.withoutDocument(p)
			p.File = "" // after a rename, the workload has been in none of the present files
		}

		if i := slices.IndexFunc(problems, func(other health.Problem) bool { return other.Object == p.Object }); i >= 0 {
			problems[i].Message += "; " + l.String()
		} else {
			problems = append(problems, p)
		}
	}
	return problems
}

// emptiedProblems returns a warning for each emptied directory on which the application has started, and still runs.
func (a *application) emptiedProblems() []health.Problem {
	var problems []health.Problem
	for _, data := range a.Data.Emptied() {
		if _, isMounted := datastate.UserOf(a.objects, data); isMounted {
			workload := a.Data[data].Emptied.Workload
			message, remedy := datacheck.DescribeEmptied(workload, data)
			problems = append(problems, a.placeOf(rollout.ObjectOf(workload)).Warning(health.DataLeftBehind, "", message, remedy))
		}
	}
	return problems
}
