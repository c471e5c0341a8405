package apps

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// A snapshotFunc returns the snapshot of a round, which it reads when it is first needed.
type snapshotFunc func() (*rollout.Snapshot, error)

// advance takes the steps of one application until it must wait.
func (c *Controller) advance(ctx context.Context, a *application, snapshot snapshotFunc) error {
	a.reviewDown()
	if err := c.readSource(ctx, a); err != nil {
		return err
	}
	if err := c.observe(ctx, a, snapshot); err != nil {
		return err
	}
	reviewAt, err := a.reviewPlaces(c.facts(a), snapshot)
	if err != nil {
		return err
	}
	a.wakeAt(reviewAt)

	c.reviewData(ctx, a)
	a.reviewRequest()
	c.followDownloads(a)
	for {
		facts := c.facts(a)
		if a.dropStaleChecks(facts) {
			continue
		}
		action := a.Next(facts)
		if action == revision.Wait && !a.admitRequest() {
			break
		}
		a.invalidate() // The facts above were read before this step.
		if err := c.take(ctx, a, action, facts, snapshot); err != nil {
			return fmt.Errorf("%s: %w", action, err)
		}
	}

	if a.isPaused() && len(a.DownWorkloads) > 0 {
		c.confirmPaused(ctx, a)
	}
	if a.run == reviving {
		return c.revive(ctx, a, snapshot)
	}
	if a.isSuspended() {
		return nil
	}
	if a.isUnconfirmed() {
		c.confirm(ctx, a)
	}
	if a.run == following {
		if err := c.startStoppedForMove(ctx, a); err != nil {
			return err
		}
	}
	c.followDownloads(a) // for a check that has just begun
	a.wakeAt(a.observeAt)
	a.wakeAt(a.forward.wakeAt())
	a.wakeAt(a.back.wakeAt())
	if a.Rollback != nil && a.Rollback.RetryAt.After(time.Now()) {
		a.wakeAt(a.Rollback.RetryAt)
	}
	return nil
}

func (c *Controller) take(ctx context.Context, a *application, action revision.Action, facts revision.Facts, snapshot snapshotFunc) error {
	log := c.cfg.Log.With("name", a.name)

	switch action {
	case revision.Check:
		return c.checkChange(ctx, a, facts)
	case revision.CheckRollback:
		if a.back == nil {
			a.back = newCheck(c.planReturn(a, a.Fallback))
		}
		c.startCheck(ctx, a, a.back)
	case revision.Apply:
		c.applyChange(ctx, a, snapshot)
	case revision.Accept:
		log.Info("a revision is good", "revision", a.Active.Number)
		a.Accept()
	case revision.Fail:
		log.Error("a revision has failed", "revision", a.Active.Number, "object", a.Trial.Failure.Object.String(), "reason", a.Trial.Failure.Message)
		a.Fail()
	case revision.Resume:
		a.Resume()
	case revision.RollBack:
		log.Error("rolling back a revision", "revision", a.Active.Number, "to", a.Fallback.Number)
		c.noteReconfigurations(ctx, a, a.back.plan)
		a.RollBack(new(a.back.plan.to), facts.Now)
		a.Data = a.Data.Activate(a.back.plan.edit.After)
		a.onActivated()
	case revision.Finish:
		a.Finish(facts.Now)
	case revision.Forget:
		a.Forget()
	case revision.Wait:
	}
	return nil
}

// checkChange starts or repeats the checks of the pending change.
func (c *Controller) checkChange(ctx context.Context, a *application, facts revision.Facts) error {
	if a.forward == nil {
		change := a.Change(facts)
		p, err := c.planChange(a, change)
		if err != nil {
			return err
		}
		if change == revision.Edited {
			p.withoutData = a.waived == facts.Source
			a.waived = ""
		}
		a.forward = newCheck(p)
		a.forward.change = change
		a.forward.source = facts.Source
	}

	needsCheck := a.forward.change != revision.Repulled // kubectl's rollout has begun already
	if a.Active == nil {
		needsCheck = a.forward.plan.lacksImages() || a.forward.plan.mayHarm(c.cfg.Cluster)
	}
	if !needsCheck {
		a.forward.passed = true
		return nil
	}
	c.startCheck(ctx, a, a.forward)
	return nil
}

// applyChange applies the change that has passed its checks. An error blocks the check.
func (c *Controller) applyChange(ctx context.Context, a *application, snapshot snapshotFunc) {
	p, change := a.forward.plan, a.forward.change
	isEmpty := (change == revision.Imported || change == revision.Updated) && !p.movesPins()
	if !isEmpty {
		if err := c.apply(ctx, a, p, snapshot); err != nil {
			a.forward.fail(p.to.Documents[0], err)
			return
		}
	}

	switch change {
	case revision.Updated:
		a.answer(nil)
	case revision.Restarted:
		a.answer(c.restartWorkloads(ctx, a))
	case revision.Repulled:
		a.Trial.Backdate()
		a.Restarts = merged(a.Restarts, a.repulled)
		a.repulled = nil
	default:
		a.Imported = nil
	}
}

// apply puts the revision of a checked plan on trial.
func (c *Controller) apply(ctx context.Context, a *application, p plan, snapshot snapshotFunc) error {
	trial := &rollout.Trial{}
	if a.Active != nil {
		s, err := snapshot()
		if err != nil {
			return err
		}
		p.edit.Others = c.objectsOfOthers(a)
		p.edit.Listening = a.Listening
		p.edit.Since = a.ReturnedAt
		if a.Phase == revision.RollingBack {
			p.edit.Since = time.Now()
		}
		if a.Repair != nil {
			p.edit.PausedAt = a.Repair.Since
		}
		previous := a.Trial
		if a.IsRestarting() {
			previous = nil // it has watched the last good revision
		}
		if trial, err = c.cfg.Cluster.Begin(ctx, p.edit, previous, s); err != nil {
			return err
		}
	}
	trial.NoWait = !rollout.Waits(p.to.Documents)

	before := *a.Record
	if p.undoes {
		a.RejectImages(a.Active, &p.to)
	}
	c.noteReconfigurations(ctx, a, p)
	a.Data = a.Data.Activate(p.edit.After)
	a.ImageData = nil
	a.Apply(&p.to, trial, time.Now())
	if a.forward.change == revision.Edited {
		a.noteRenamed()
	}
	a.passPlaces(p.edit)
	// After a restart, an outdated record would start the old version on data that the new one has changed.
	// A change that starts no pod goes ahead without its record, because it may be what frees the disk.
	if len(p.edit.Affected()) > 0 {
		if err := c.saveRevision(a, p, before); err != nil {
			return err
		}
	}

	c.cfg.Log.Info("applying a revision", "name", a.name, "revision", a.Active.Number)
	c.finishMoves(a, a.forward.result.Data.Verified, before.ImageData)
	a.onActivated()
	if p.isFirst() {
		p.edit.After = p.to.Documents
	}
	a.growing = preflight.Growing(p.edit)
	for _, other := range c.apps {
		for _, k := range other.checks() {
			other.invalidate()
			k.isOutdated = k.isOutdated || len(a.growing) > 0
			if k.result.PortWait != nil {
				k.retryNow() // the edit may have released its ports
			}
		}
	}
	return nil
}
