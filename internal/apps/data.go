package apps

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// leftBehindPeriod is how long data that an edit has left behind is reported. The edit was probably meant.
	leftBehindPeriod = 7 * 24 * time.Hour
	// reviewInterval is how often the node checks whether that data has been deleted.
	reviewInterval = time.Minute
)

// checkData returns the problems of a plan that would start a program without its data, and notes in the plan
// what it leaves behind.
func (c *Controller) checkData(ctx context.Context, p *plan) []manifest.Problem {
	found, err := c.data.Check(ctx, datacheck.Edit{
		Edit:        p.edit,
		Application: p.application,
		Restores:    p.to.Restored || p.wasGood,
		HasFailed:   p.hasFailed,
		NeverWorked: p.neverWorked,
		Digest:      p.to.Pins.Get,
		LeftBehind:  p.from.LeftBehind,
	})
	if err != nil {
		p.to.LeftBehind = p.from.LeftBehind
		return []manifest.Problem{errorProblem(p.from.Documents[0], err)}
	}
	p.to.LeftBehind = found.LeftBehind
	p.vacated = found.Vacated
	return found.Problems
}

// awaitsData reports whether the active revision must not be applied again, because the owner has moved its data
// for an edit that is held. That happens after "holdfast stop", mv and "holdfast start".
func (a *application) awaitsData() bool {
	return a.activity == confirming && a.forward != nil && a.forward.plan.vacated
}

// reviewLeftBehind forgets the data that was left behind long ago, or has been deleted.
func (c *Controller) reviewLeftBehind(ctx context.Context, a *application) {
	if a.Active == nil || len(a.Active.LeftBehind) == 0 {
		a.reviewAt = time.Time{}
		return
	}
	// An entry that was made while the clock was years ahead must not last for years.
	forgetLeftBehind(a.Active, func(l datacheck.LeftBehind) bool { return time.Since(l.Since).Abs() >= leftBehindPeriod })

	isDue := !a.reviewAt.IsZero() && !time.Now().Before(a.reviewAt)
	if isDue || a.reviewAt.IsZero() {
		a.reviewAt = time.Now().Add(reviewInterval)
	}
	c.wakeAt(a.reviewAt)
	if !isDue {
		return
	}

	active, left := a.Active, a.Active.LeftBehind
	c.running.Go(func() {
		deleted, err := c.data.Deleted(ctx, left)
		if err == nil && len(deleted) > 0 {
			err = c.call(ctx, func(context.Context) error {
				forgetLeftBehind(active, func(l datacheck.LeftBehind) bool { return slices.Contains(deleted, l) })
				return nil
			})
		}
		if err != nil && ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the data that an edit has left behind", "err", err)
		}
	})
}

// forgetLeftBehind replaces the slice, which running checks share.
func forgetLeftBehind(r *revision.Revision, isOver func(datacheck.LeftBehind) bool) {
	r.LeftBehind = slices.DeleteFunc(slices.Clone(r.LeftBehind), isOver)
}

// leftBehindProblems returns one warning for all that edits have left behind, or none.
func (a *application) leftBehindProblems() []health.Problem {
	if a.Active == nil || len(a.Active.LeftBehind) == 0 {
		return nil
	}
	var facts []string
	for _, l := range a.Active.LeftBehind {
		facts = append(facts, l.String())
	}
	at := a.placeOf(rollout.ObjectOf(a.Active.LeftBehind[0].Workload))
	return []health.Problem{at.Warning(health.DataLeftBehind, "", "since an edit, "+strings.Join(facts, "; "),
		"if that is a mistake, save what the pods have written since, and undo the edit; "+
			"otherwise nothing is needed, and this warning ends within a week")}
}
