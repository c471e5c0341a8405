package helmchart

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// rollbackFailed separates the cause of a rollback from its own error, in the message of a failure.
const rollbackFailed = "; the rollback failed too: "

// An unrestorableError is why the last good revision cannot work at present. The rollback is repeated.
type unrestorableError struct{ obstacle string }

func (e *unrestorableError) Error() string { return e.obstacle }

// rollback returns to the last good revision, and copies the failure to the revision that this creates. If
// there is an obstacle, rollback only records the obstacle.
func (o *operation) rollback(ctx context.Context) error {
	last := o.history.last()
	good := o.history.lastGood()
	obstacle, err := o.obstacle(ctx)
	if err != nil {
		return err
	}
	if obstacle != "" {
		return o.recordObstacle(ctx, obstacle)
	}

	obstacle, err = o.checkRollback(ctx)
	if err != nil {
		return err
	}

	isCorrected := o.values.digest != last.digest && o.values.digest != good.digest
	if obstacle != "" && isCorrected {
		return o.recordObstacle(ctx, obstacle) // so that the correction goes ahead
	}
	if obstacle != "" {
		return &unrestorableError{obstacle}
	}

	cause := o.changeRelease(ctx, "rollback", o.release.Name, strconv.Itoa(good.number), maxHistory)
	if ctx.Err() != nil || o.history.rollbackCause() == (failure{}) {
		return cause
	}
	return o.record(ctx, o.afterRollback(cause), cause)
}

// afterRollback returns the failure that the revision of a rollback carries. cause is its error, or nil.
func (o *operation) afterRollback(cause error) failure {
	good := o.history.lastGood()
	f := o.history.rollbackCause()
	f.Message, _, _ = strings.Cut(f.Message, rollbackFailed)
	f.Obstacle = ""
	f.LastGood = 0
	f.Passing = false
	f.Unfinished = false
	switch {
	case cause != nil:
		f.Message += rollbackFailed + cause.Error()
		f.LastGood = good.number
		f.Passing = transientMessage.MatchString(cause.Error())
	case o.isGuarded(o.chart):
		f.RolledBack = true
	default:
		f.Message += fmt.Sprintf("; rolled back to revision %d", good.number)
	}
	return f
}

func (o *operation) recordObstacle(ctx context.Context, obstacle string) error {
	o.cfg.Log.Error("an upgrade has failed, and is not rolled back", "name", o.release.String(), "detail", obstacle)
	last := o.history.last()
	f := last.failure
	if f == (failure{}) {
		f = failure{Digest: last.digest, Message: "the upgrade was interrupted"}
	}
	f.Obstacle = obstacle
	return o.mark(ctx, o.release.Namespace, last, last.exempt, f)
}

// failedEdit returns the edit from the last good revision to the last revision, and the last revision's content.
// The edit is nil if their objects cannot be decoded.
func (o *operation) failedEdit(ctx context.Context) (*rollout.Edit, content, error) {
	before, err := o.contentOf(ctx, o.history.lastGood())
	if err != nil {
		return nil, content{}, err
	}

	after, err := o.contentOf(ctx, o.history.last())
	if err != nil {
		return nil, content{}, err
	}

	edit, err := o.editOf(before, after)
	if err != nil {
		o.cfg.Log.Warn("cannot decode the objects of a release", "name", o.release.String(), "err", err)
		return nil, after, nil
	}

	if !after.wasApplied() {
		// A hook has stopped the upgrade before it changed any object.
		edit.After = edit.Before
	}
	return &edit, after, nil
}

// obstacle returns why the last revision must not be rolled back without the operator, or "". It needs no
// record of the upgrade, which a crash may have interrupted.
func (o *operation) obstacle(ctx context.Context) (string, error) {
	last := o.history.last()
	good := o.history.lastGood()
	isRequested := last.failure.Requested || good.digest == o.values.digest
	hasBegun := last.digest == good.digest // the last revision is that of a rollback
	policy := o.chart.policy()
	if isRequested || hasBegun {
		return "", nil
	}

	if policy == rollout.Always || !o.isGuarded(o.chart) {
		return "", nil
	}
	if earlier := o.history.obstacle(); earlier != "" {
		return earlier, nil
	}

	edit, failed, err := o.failedEdit(ctx)
	if err != nil {
		return "", err
	}
	if edit == nil {
		return "it is unknown whether the release has data", nil
	}

	trial, err := o.cfg.Cluster.Reconstruct(ctx, *edit)
	if err != nil {
		return "", err
	}
	if hook := failed.startedHook(); hook != "" {
		trial.Hook = hook
	}
	const automatic = true // the node's setting has been checked above
	return trial.Obstacle(policy, automatic), nil
}

// checkRollback runs the checks of an edit on the rollback. It returns why the rollback cannot work, or "".
func (o *operation) checkRollback(ctx context.Context) (string, error) {
	if !o.isGuarded(o.chart) {
		return "", nil
	}
	edit, _, err := o.failedEdit(ctx)
	if err != nil || edit == nil {
		return "", err
	}
	trial, err := o.cfg.Cluster.Reconstruct(ctx, *edit)
	if err != nil {
		return "", err
	}
	back := o.withOthers(rollout.Edit{Before: edit.After, After: edit.Before})
	obstacle, _, err := o.helmCluster().CheckRollback(ctx, trial, back, nil)
	return obstacle, err
}

// Rollback requests the rollback of those failed releases of a file that the node does not roll back by
// itself. It reports whether the file has any such release. It is safe for concurrent use.
func (c *Controller) Rollback(ctx context.Context, file string) (bool, error) {
	desired := c.desired.Load()
	if desired == nil {
		return false, nil
	}

	requested := false
	for release, ch := range desired.charts {
		if ch.doc.File != file {
			continue
		}
		all, err := c.histories(ctx, release.Namespace)
		if err != nil {
			return requested, err
		}
		last := all[release].last()
		f := last.failure
		switch {
		case f.Replaces > 0: // it is still on trial
			f = failure{Digest: last.digest, Attempts: f.Attempts + 1, Message: "the operator has requested it", LastGood: f.Replaces}
		case f.Obstacle == "":
			continue
		}
		f.Obstacle = ""
		f.Requested = true
		if err := c.mark(ctx, release.Namespace, last, last.exempt, f); err != nil {
			return requested, err
		}
		requested = true
		c.changed.Notify()
	}
	return requested, nil
}
