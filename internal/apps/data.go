package apps

import (
	"context"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// reviewInterval is how often the node checks whether data that an edit has left behind has changed.
const reviewInterval = time.Minute

// historyOf returns what the record of an application says about its data.
func historyOf(name string, r *revision.Record) datacheck.History {
	h := datacheck.History{Application: name, HasFailed: r.Phase == revision.Failed, Stopped: r.StoppedData, Down: r.DownWorkloads}
	h.Visible, h.Emptied = visibleData(r), r.EmptiedData
	h.NeverWorked = h.HasFailed && r.Fallback == nil
	if r.Active != nil {
		h.LeftBehind = r.Active.LeftBehind
	}
	return h
}

// onRolledBack is onActivated for a rollback. The volumes that it leaves will lack what the restored revision writes, so they
// are unfinished copies again.
func (a *application) onRolledBack(rollback rollout.Edit) {
	all := slices.Concat(a.AwaitedVolumes, datacheck.Targets(rollout.Edit{Before: rollback.After, After: rollback.Before}))
	a.AwaitedVolumes = sets.List(sets.New(all...))
	a.keepStoppedData(rollback.After)
	a.onActivated()
}

// reviewAwaitedVolumes ends a move once its edit has been applied. After a rollback or an undo the owner may make the
// same move again, and the copy from the first attempt is then outdated.
func (a *application) reviewAwaitedVolumes(f revision.Facts) {
	f.Requested = revision.NoChange
	if f.Source == "" || a.Change(f) == revision.Edited {
		return
	}
	a.waived = ""
	if len(a.AwaitedVolumes) > 0 && a.Active.Digest() == f.Source {
		inUse := rollout.MountsOf(a.objects...)
		a.AwaitedVolumes = slices.DeleteFunc(slices.Clone(a.AwaitedVolumes), func(volume poddata.Location) bool {
			return slices.ContainsFunc(inUse, func(m poddata.Mount) bool { return m.Location != "" && m.Location.Overlaps(volume) })
		})
	}
}

// reviewLeftBehind forgets the data that was left behind long ago, or has been deleted.
func (c *Controller) reviewLeftBehind(ctx context.Context, a *application) {
	if a.Active == nil || len(a.Active.LeftBehind) == 0 {
		a.reviewAt = time.Time{}
		return
	}
	if a.Phase == revision.Good {
		a.AwaitedVolumes = a.Awaited() // which outlast the entries
	}
	// Running checks share the slice.
	a.Active.LeftBehind = slices.DeleteFunc(slices.Clone(a.Active.LeftBehind), func(l datacheck.LeftBehind) bool {
		return l.HasExpired(time.Now(), a.Phase == revision.Good, a.objects)
	})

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
		remaining, err := c.cfg.Checks.Data.Review(ctx, left)
		if err == nil && !slices.Equal(remaining, left) {
			err = c.call(ctx, func(context.Context) error {
				if slices.Equal(active.LeftBehind, left) {
					active.LeftBehind = remaining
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
		p := at.Warning(health.DataLeftBehind, "", "since an edit, "+l.String(),
			"if that is a mistake, save what the pods have written since, and undo the edit; "+
				"otherwise nothing is needed, and this warning ends once the edit has worked for a day")
		if l.Moved && l.Visible {
			p.Hint = "check that the new volume has all files, also the dotfiles, which * does not match; " +
				"this warning ends once the edit has worked for a day"
		}
		if l.Moved && slices.ContainsFunc(a.EmptiedData, func(emptied datacheck.LeftBehind) bool { return emptied.Data == l.Data }) {
			p.Hint = "that directory has only what the pods have written since it was emptied; save that if you need it; " +
				"this warning ends once the edit has worked for a day"
		}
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
