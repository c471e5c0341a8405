package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// UpdateImages resolves the tags and the charts' ranges of an application again, and applies those that have moved as
// a revision. CronJobs have no pins, so their tags are only pulled.
func (c *Controller) UpdateImages(ctx context.Context, name string, opts control.UpdateOptions) ([]control.ImageUpdate, error) {
	if !c.cfg.Pins.Enabled() {
		return nil, errors.New(`the node does not record the digests of images; set "pinImages: true" in its configuration`)
	}

	var p plan
	var suspended error
	var hadFailed bool
	err := c.read(ctx, name, func(a *application) {
		p = planUpdate(a, opts)
		suspended = a.checkRunning()
		p.dryRun = opts.DryRun || suspended != nil
		hadFailed = a.UpdateFailure != nil
	})
	if err != nil {
		return nil, err
	}

	updates, err := c.update(ctx, name, p, opts)
	if err == nil && suspended != nil && !opts.DryRun && len(updates) > 0 {
		return nil, fmt.Errorf("application %s: %w", name, suspended)
	}
	if !p.dryRun && ctx.Err() == nil && (err != nil || hadFailed) {
		// This fails only if the application has been removed meanwhile, or the agent stops.
		_ = c.with(ctx, name, func(_ context.Context, a *application) error {
			a.noteUpdate(err)
			return nil
		})
	}
	return updates, err
}

// update finds the tags that have moved and, unless the plan is a dry run, applies them.
func (c *Controller) update(ctx context.Context, name string, p plan, opts control.UpdateOptions) ([]control.ImageUpdate, error) {
	updates, err := c.findUpdates(ctx, &p)
	if err != nil {
		return nil, fmt.Errorf("application %s is unchanged: %w", name, err)
	}
	if p.dryRun || !p.movesPins() {
		return updates, nil
	}

	return updates, c.submit(ctx, name, revision.Updated, func(a *application) plan {
		if p.startsFrom(a.Active) {
			return p // which spares the registry a second query
		}
		return planUpdate(a, opts)
	})
}

// noteUpdate records the result of an update for "holdfast status", because cron discards the command's output.
func (a *application) noteUpdate(err error) {
	if err == nil {
		a.UpdateFailure = nil
		return
	}
	failure := &revision.UpdateFailure{Since: time.Now(), Message: err.Error(), Images: a.Active.Images}
	if rejection, ok := errors.AsType[*rejectedError](err); ok {
		failure.Object, failure.Message, failure.Hint = rejection.problem.Object, rejection.problem.Message, rejection.problem.Hint
	} else if fetch, ok := errors.AsType[*fetchError](err); ok {
		failure.Object, failure.Message = fetch.problem.Object, fetch.problem.Message
	}
	if a.updateHasFailed() {
		failure.Since = a.UpdateFailure.Since
	}
	a.UpdateFailure = failure
}

// updateHasFailed reports whether the last update has failed, and the application has kept its images since.
func (a *application) updateHasFailed() bool {
	return a.UpdateFailure != nil && a.Active != nil && slices.Equal(a.UpdateFailure.Images, a.Active.Images)
}

// updateProblems warns of a failed update, unless the application is stopped or paused, and could not be updated.
func (a *application) updateProblems() []health.Problem {
	if !a.updateHasFailed() || a.isSuspended() {
		return nil
	}
	remedy := shellword.Remedyf("once the cause is gone, run %q", shellword.Command("holdfast update", a.name))
	failure := a.UpdateFailure
	if failure.Hint != "" {
		remedy = failure.Hint + "; " + remedy
	}
	at := a.placeOf(failure.Object)
	cause := health.Problem{Message: failure.Message}
	if rollout.ObjectOf(at.Key) != failure.Object {
		cause.Object = failure.Object // It has no document here, for example because a chart renders it.
	}
	p := at.Warning(health.UpdateFailed, "", "the last update of images failed: "+cause.Summary(), remedy)
	p.Since = failure.Since
	return []health.Problem{p}
}

func planUpdate(a *application, opts control.UpdateOptions) plan {
	p := planImages(a, a.pinnedTags())
	p.resolvesRanges = true
	if opts.SkipRolledBack {
		p.rejected = a.RejectedImages
	}
	return p
}

// resolveRanges pins the newest version of each chart that has a range, if the plan asks for that.
func (c *Controller) resolveRanges(ctx context.Context, p *plan) error {
	if !p.resolvesRanges {
		return nil
	}
	moves, problem := c.cfg.Charts.Moves(ctx, versionOf(&p.from))
	if problem != nil {
		return &fetchError{problem: *problem}
	}

	p.chartUpdates = nil
	for _, move := range moves {
		isRejected := slices.Contains(p.rejected[revision.ChartTag(move.Release)], move.To)
		p.chartUpdates = append(p.chartUpdates, control.ImageUpdate{Image: "chart " + move.Chart, From: move.From, To: move.To, Skipped: isRejected})
		if !isRejected {
			p.to.Charts = merged(p.to.Charts, map[string]string{move.Release: helmchart.WithPin(p.to.Charts[move.Release], move.To)})
			p.to.Restored = false // the new version needs its hooks
		}
	}
	return nil
}

// findUpdates renders a plan, and returns the tags that have moved. Except in a dry run, it pulls them.
func (c *Controller) findUpdates(ctx context.Context, p *plan) ([]control.ImageUpdate, error) {
	if err := c.render(ctx, p); err != nil {
		return nil, err
	}
	updates := slices.Clone(p.chartUpdates)
	add := func(update control.ImageUpdate) {
		if update.From != update.To && !slices.Contains(updates, update) {
			updates = append(updates, update)
		}
	}

	for _, image := range pinnableImages(p.edit.After...) {
		skipped := p.skipped.Get(image)
		add(control.ImageUpdate{Image: image.Container.Image, From: p.from.Pins.Get(image), To: cmp.Or(skipped, p.to.Pins.Get(image)), Skipped: skipped != ""})
	}

	for _, d := range p.edit.After {
		if _, isCronJob := d.Object.(*batchv1.CronJob); !isCronJob {
			continue
		}
		for _, image := range rollout.ImagesOf(d) {
			update, err := c.updateLocalTag(ctx, p, image)
			if err != nil {
				return nil, imageError(image, err)
			}
			add(update)
		}
	}
	return updates, nil
}

// updateLocalTag resolves a tag that has no pin. If the node lacks the image, there is nothing to update,
// because the next pod pulls the newest.
func (c *Controller) updateLocalTag(ctx context.Context, p *plan, image rollout.Image) (update control.ImageUpdate, err error) {
	update.Image = image.Container.Image
	if update.From, err = c.cfg.Pins.Local(ctx, update.Image); err != nil || update.From == "" {
		return update, err
	}
	update.To, err = c.resolveTag(ctx, p, image)
	return update, err
}
