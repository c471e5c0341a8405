package helmchart

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/manifests/rollout"
)

// prove waits until a revision that Helm has seen ready stays ready. A container without a readiness
// probe is ready between its crashes, which satisfies Helm. If the revision fails, prove records that,
// and the next step is its rollback.
func (o *operation) prove(ctx context.Context) error {
	last := o.history.last()
	found, err := o.awaitVerdict(ctx)
	if err != nil {
		return err
	}
	var f failure
	if found != nil {
		f = failure{
			Digest:   last.digest,
			Attempts: last.failure.Attempts + 1,
			Message:  fmt.Sprintf("%s: %s", found.Object, found.Message),
			Log:      found.Log,
			Obstacle: last.failure.Inherited,
			LastGood: last.failure.Replaces,
		}
	}
	// The exemption may have changed in the meantime.
	all, err := o.histories(ctx, o.release.Namespace)
	if err != nil {
		return err
	}
	now := all[o.release].last()
	if now.number != last.number {
		return nil // another client has changed the release
	}
	return o.mark(ctx, o.release.Namespace, now, now.exempt, f)
}

// awaitVerdict returns the failure of the last revision, or nil if nothing shows that it is at fault.
func (o *operation) awaitVerdict(ctx context.Context) (*rollout.Failure, error) {
	trial, err := o.resumeTrial(ctx)
	if err != nil || trial == nil {
		return nil, err
	}
	if o.history.last().digest != o.values.digest {
		return o.judgeNow(ctx, trial)
	}
	ticker := time.NewTicker(rollout.PollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-ticker.C:
		}
		verdict, err := o.cfg.Cluster.Observe(ctx, trial, true)
		switch {
		case err != nil:
			o.cfg.Log.Debug("cannot observe an upgrade", "name", o.release.String(), "err", err)
		case verdict == rollout.Failed && trial.Failure.Outage == "":
			return trial.Failure, nil
		case verdict != rollout.Pending:
			return nil, nil //nolint:nilnil // it has succeeded, or an outage may be the cause
		}
	}
}

// judgeNow ends a trial without waiting, since another edit is to be applied.
func (o *operation) judgeNow(ctx context.Context, trial *rollout.Trial) (*rollout.Failure, error) {
	if _, err := o.cfg.Cluster.Observe(ctx, trial, true); err != nil || trial.LooksGood() {
		return nil, err
	}
	release := health.Object{Kind: chartKind, Namespace: o.release.Namespace, Name: o.release.Name}
	return &rollout.Failure{Object: release, Message: "its pods were not ready at the next edit"}, nil
}

// resumeTrial returns a trial of the last revision, or nil if there is nothing to watch or to return to.
func (o *operation) resumeTrial(ctx context.Context) (*rollout.Trial, error) {
	last := o.history.last()
	replaced, exists := o.history.numbered(last.failure.Replaces)
	if !exists {
		return nil, nil //nolint:nilnil // Helm has pruned it
	}
	before, err := o.contentOf(ctx, replaced)
	if err != nil {
		return nil, err
	}
	after, err := o.contentOf(ctx, last)
	if err != nil {
		return nil, err
	}
	edit, err := o.editOf(before, after)
	if err != nil {
		return nil, err
	}
	return o.cfg.Cluster.Begin(ctx, edit, rollout.Start{Repeated: true})
}
