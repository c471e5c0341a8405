package helmchart

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// recordUnproved marks the revision of an upgrade as not yet proved, and stores its trial, which may be nil.
func (o *operation) recordUnproved(ctx context.Context, trial *rollout.Trial) error {
	r, exists, err := o.newRevision(ctx)
	if err != nil || !exists {
		return err
	}
	unproved := failure{Replaces: o.history.lastGood().number, Attempts: o.earlierAttempts(), Inherited: o.history.obstacle()}
	annotations := map[string]any{failureAnnotation: unproved.encode()}
	if trial != nil {
		text, err := json.Marshal(trial)
		if err != nil {
			return err
		}
		annotations[trialAnnotation] = string(text)
	}
	return o.patchRevision(ctx, o.release.Namespace, r, map[string]any{replacesLabel: nil}, annotations)
}

// prove watches the rollout of the last revision, and records the verdict. After a failure the next step
// is the rollback. If an obstacle prevents that, prove runs again, and waits for the workloads to recover.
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

	h, err := o.reread(ctx)
	if err != nil {
		return err
	}

	current := h.last()
	if current.number != last.number || current.failure != last.failure {
		return nil // another client has changed the release, or the operator has requested a rollback
	}
	if err := o.mark(ctx, o.release.Namespace, current, current.exempt, f); err != nil {
		return err
	}
	if found == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", errRecorded, f.Message)
}

// awaitVerdict returns the failure of the last revision, or nil if nothing shows that it is at fault.
func (o *operation) awaitVerdict(ctx context.Context) (*rollout.Failure, error) {
	last := o.history.last()
	trial, err := o.resumeTrial(ctx)
	switch {
	case err != nil || trial == nil:
		return nil, err
	case last.digest != o.values.digest:
		// The document has been edited again.
		return o.decideNow(ctx, trial)
	case last.failure.LastGood > 0:
		// The revision has already failed and was not rolled back, so only a recovery ends the wait.
		return nil, o.observe(ctx, trial, rollout.SlowPollInterval, func(v rollout.Verdict) bool { return v == rollout.Succeeded })
	case !o.isGuarded(o.chart):
		return o.awaitReadiness(ctx, trial)
	}

	if o.chart.spec.Timeout != nil {
		trial.Timeout = o.chart.timeout()
	}

	// A failure that an outage may explain is evaluated again when the outage has ended.
	err = o.observe(ctx, trial, rollout.PollInterval, func(v rollout.Verdict) bool {
		if v == rollout.Failed {
			return trial.Failure.Outage == ""
		}
		return v == rollout.Succeeded
	})
	return trial.Failure, err
}

// awaitReadiness is awaitVerdict for a chart that is not guarded (see [Controller.isGuarded]). As with Helm's
// own wait, the workloads have the whole timeout, and must be ready only once.
func (o *operation) awaitReadiness(ctx context.Context, trial *rollout.Trial) (*rollout.Failure, error) {
	began := time.Now()
	trial.Timeout = o.chart.timeout()
	err := o.observe(ctx, trial, rollout.PollInterval, func(v rollout.Verdict) bool {
		hasTimedOut := v == rollout.Failed && time.Since(began) >= trial.Timeout
		return trial.IsReady() || hasTimedOut
	})
	if err != nil || trial.IsReady() {
		return nil, err
	}
	return trial.Failure, nil
}

// observe observes a trial until isDecided accepts its verdict.
func (o *operation) observe(ctx context.Context, trial *rollout.Trial, interval time.Duration, isDecided func(rollout.Verdict) bool) error {
	for {
		verdict, err := o.cfg.Cluster.Observe(ctx, trial, true)
		if err != nil {
			o.cfg.Log.Debug("cannot observe an upgrade", "name", o.release.String(), "err", err)
		} else if isDecided(verdict) {
			return nil
		}
		if !retry.Sleep(ctx, interval) {
			return ctx.Err()
		}
	}
}

// decideNow ends a trial without waiting, since another edit is to be applied.
func (o *operation) decideNow(ctx context.Context, trial *rollout.Trial) (*rollout.Failure, error) {
	if _, err := o.cfg.Cluster.Observe(ctx, trial, true); err != nil {
		return nil, err
	}
	if trial.LooksGood() {
		return nil, nil //nolint:nilnil // there is no failure
	}
	return &rollout.Failure{Object: o.object(), Message: "its pods were not ready at the next edit"}, nil
}

// resumeTrial returns the trial of the last revision, or nil if there is nothing to watch or to return to.
func (o *operation) resumeTrial(ctx context.Context) (*rollout.Trial, error) {
	last := o.history.last()
	good, exists := o.history.numbered(cmp.Or(last.failure.Replaces, last.failure.LastGood))
	if !exists && last.failure.Replaces > 0 {
		return nil, nil //nolint:nilnil // Helm has pruned it
	}
	var trial rollout.Trial
	if json.Unmarshal([]byte(last.trial), &trial) == nil {
		return &trial, nil
	}
	return o.trialBetween(ctx, good, last)
}

// trialBetween returns a trial for an upgrade that was applied without one, or nil if there is nothing to
// watch. It is unknown which of the workloads were ready before, so all must become ready.
func (o *operation) trialBetween(ctx context.Context, good, next revision) (*rollout.Trial, error) {
	if good.number == 0 {
		return nil, nil //nolint:nilnil // no version has worked
	}
	before, err := o.contentOf(ctx, good)
	if err != nil {
		return nil, err
	}

	after, err := o.contentOf(ctx, next)
	if err != nil {
		return nil, err
	}

	edit, err := o.editOf(before, after)
	if err != nil {
		o.cfg.Log.Warn("cannot watch an upgrade", "name", o.release.String(), "err", err)
		return nil, nil //nolint:nilnil // Helm has accepted the objects
	}
	return o.cfg.Cluster.Begin(ctx, edit, rollout.Start{Repeated: true})
}

// isNewRevisionReady reports whether the workloads of the revision that Helm has just created are ready.
func (o *operation) isNewRevisionReady(ctx context.Context) (bool, error) {
	r, exists, err := o.newRevision(ctx)
	if err != nil || !exists {
		return true, err
	}
	trial, err := o.trialBetween(ctx, o.history.lastGood(), r)
	if err != nil || trial == nil {
		return true, err
	}
	_, err = o.cfg.Cluster.Observe(ctx, trial, true)
	return trial.IsReady(), err
}
