package apps

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A snapshotFunc returns the snapshot of a round, which it reads when it is first needed.
type snapshotFunc func() (*rollout.Snapshot, error)

// advance takes the steps of one application until it must wait.
func (c *Controller) advance(ctx context.Context, a *application, snapshot snapshotFunc) error {
	if err := c.readSource(ctx, a); err != nil {
		return err
	}
	if err := c.observe(ctx, a, snapshot); err != nil {
		return err
	}

	for {
		a.dropStaleChecks(c.facts(a))
		facts := c.facts(a)
		action := a.Next(facts)
		if action == revision.Wait {
			break
		}
		if err := c.take(ctx, a, action, facts, snapshot); err != nil {
			return fmt.Errorf("%s: %w", action, err)
		}
	}

	if a.Mode != "" {
		return nil
	}
	a.resumed = a.resumed && a.forward != nil && len(a.forward.plan.problems) == 0
	c.wakeAt(a.observeAt)
	c.wakeAt(a.forward.wakeAt())
	c.wakeAt(a.back.wakeAt())
	if a.Rollback != nil && a.Rollback.RetryAt.After(time.Now()) {
		c.wakeAt(a.Rollback.RetryAt)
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
		return c.applyChange(ctx, a, snapshot)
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
		a.RollBack(new(a.back.plan.to), facts.Now)
		a.onActivated()
	case revision.Finish:
		a.Finish()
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
		a.forward = newCheck(p)
		a.forward.change = change
		a.forward.source = facts.Source
	}

	if a.Active == nil {
		a.forward.passed = true // nothing runs that a check could protect
		return nil
	}
	c.startCheck(ctx, a, a.forward)
	return nil
}

// planChange returns the unchecked plan of a change.
func (c *Controller) planChange(a *application, change revision.Change) (plan, error) {
	if a.Active == nil {
		return plan{to: *a.desired}, nil
	}
	if change == revision.Imported {
		return planImages(a, a.Imported), nil
	}
	if change == revision.Retried {
		failed, err := a.Numbered(a.Rollback.Number).Parsed(c.cfg.Parser)
		if err != nil {
			return plan{}, err
		}
		return plan{from: *a.Active, to: *failed, exact: true}, nil
	}

	p := plan{from: *a.Active, to: *a.desired, refresh: a.Imported}
	p.to.Pins = a.Active.Pins
	if a.Fallback != nil && a.Fallback.Digest() == p.to.Digest() {
		// The owner has undone the edit.
		p.to.Pins = a.Fallback.Pins
		p.to.Restored = true
		p.exact = true
	}
	return p, nil
}

// planImages returns the unchecked plan of a revision that resolves some tags of the active revision again.
func planImages(a *application, tags []string) plan {
	from := *a.Active
	to := revision.Revision{Commit: from.Commit, Documents: from.Documents, Charts: from.Charts, Pins: from.Pins, Restored: from.Restored}
	return plan{from: from, to: to, refresh: tags}
}

// planReturn returns the unchecked plan of a rollback. It takes no object back from another application.
func (c *Controller) planReturn(a *application, good *revision.Revision) plan {
	p := plan{from: *a.Active, to: *good, exact: true}
	p.to.Restored = true
	p.to.Documents = slices.DeleteFunc(rollout.Restore(good.Documents, a.Active.Documents), func(d manifest.Document) bool {
		return cmp.Or(c.input.owners[d.Key], a.name) != a.name
	})
	p.to.Charts = chartsOf(p.to.Documents, good.Charts)
	for _, d := range (rollout.Edit{Before: a.Active.Documents, After: p.to.Documents}).Removed() {
		if a.Received[d.Key.String()] >= good.Number {
			copyDocument(&p.to, a.Active, d)
		}
	}
	return p
}

// applyChange applies the change that has passed its checks.
func (c *Controller) applyChange(ctx context.Context, a *application, snapshot snapshotFunc) error {
	p := a.forward.plan
	if a.forward.change != revision.Imported || len(p.edit.Repinned) > 0 {
		if err := c.apply(ctx, a, p, snapshot); err != nil {
			a.forward.fail(p.to.Documents[0], err)
			return nil
		}
	}
	a.Imported = nil
	return nil
}

// apply puts the revision of a checked plan on trial.
func (c *Controller) apply(ctx context.Context, a *application, p plan, snapshot snapshotFunc) error {
	trial := &rollout.Trial{}
	if a.Active != nil {
		s, err := snapshot()
		if err != nil {
			return err
		}
		p.edit.Others = nil
		for _, other := range c.sorted() {
			if other != a {
				p.edit.Others = append(p.edit.Others, other.objects...)
			}
		}
		if trial, err = c.cfg.Cluster.Begin(ctx, p.edit, a.Trial, s); err != nil {
			return err
		}
	}
	trial.NoWait = !rollout.Waits(p.to.Documents)

	before := *a.Record
	a.Apply(&p.to, trial, time.Now())
	// After a restart, an outdated record would start the old version on data that the new one has changed.
	// A change that starts no pod goes ahead without its record, because it may be what frees the disk.
	if len(p.edit.Affected()) > 0 {
		if err := c.save(); err != nil {
			*a.Record = before
			return err
		}
	}

	c.cfg.Log.Info("applying a revision", "name", a.name, "revision", a.Active.Number)
	a.onActivated()
	return nil
}
