package editguard

import (
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// observe acts on the verdict of a file's trial, if the file has one. A trial watches whether the workloads
// of an applied edit become ready.
func (r *round) observe(ctx context.Context, file string) error {
	rec := r.records[file]
	if rec == nil || !rec.isOnTrial() {
		return nil
	}

	verdict, err := r.cfg.Cluster.Observe(ctx, rec.Trial, r.isApplied(file))
	if err != nil {
		return fmt.Errorf("observe the rollout of %s: %w", file, err)
	}

	switch verdict {
	case rollout.Pending:
		r.undecided = append(r.undecided, file)
		r.wakeAfter(rollout.PollInterval)
	case rollout.Succeeded:
		r.cfg.Log.Info("the rollout of an edit has succeeded", "file", file)
		rec.closeTrial()
	case rollout.Failed:
		r.handleFailure(file, rec)
	}
	return nil
}

// isApplied reports whether the active workloads of a file are in the API.
func (c *Controller) isApplied(file string) bool {
	trial := c.records[file].Trial
	isPending := func(d manifest.Document) bool { return trial.Watches(d.Key) && !c.cfg.Applier.IsApplied(d) }
	return c.cfg.Applier.Settled() && !slices.ContainsFunc(c.activeIn(file), isPending)
}

// handleFailure queues the rollback of a file whose trial has failed, or records why it is not rolled back.
func (r *round) handleFailure(file string, rec *record) {
	// A workload in another file may forbid the rollback of its configuration, too.
	docs := r.activeIn(file)
	for _, d := range r.active {
		if rec.Trial.Watches(d.Key) {
			docs = append(docs, d)
		}
	}
	obstacle := rec.Trial.Obstacle(rollout.PolicyOf(docs), r.cfg.Automatic)
	if obstacle == "" {
		r.failed = append(r.failed, file)
		return
	}
	r.setObstacle(file, obstacle)
}

func (r *round) setObstacle(file, obstacle string) {
	rec := r.records[file]
	if failure := rec.Trial.Failure; obstacle != rec.Obstacle {
		r.cfg.Log.Error("an edit has failed, and is not rolled back", "file", file, "object", failure.Object.String(), "reason", failure.Message, "detail", obstacle)
	}
	rec.Obstacle = obstacle
	r.wakeAfter(rollout.SlowPollInterval)
}

// A request is the operator's request for a rollback.
type request struct {
	file string
	done chan struct{}

	// Run sets these before it closes done.
	rolledBack bool
	err        error
}

// respond ends the wait for a request, which may be nil.
func (r *request) respond() {
	if r != nil {
		close(r.done)
	}
}

// Rollback returns a file to its last good version, whatever its policy. It reports false if the last good
// version is already active, and returns an error if that version fails the checks of an edit.
func (c *Controller) Rollback(ctx context.Context, file string) (bool, error) {
	r := &request{file: file, done: make(chan struct{})}
	select {
	case c.requests <- r:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	<-r.done
	return r.rolledBack, r.err
}

// serveRequest carries out the operator's request for a rollback, if this round has one.
func (r *round) serveRequest(ctx context.Context) {
	if r.request == nil {
		return
	}
	file := r.request.file
	rec := r.records[file]
	if rec == nil || !rec.isOnTrial() {
		return
	}

	restored := restore(rec.good, r.activeIn(file))
	restored = r.plannedWithKeys(file, rollbacks{file: restored})
	back := r.rollbackEdit(file, rollbacks{file: restored})
	obstacle, _, err := r.cfg.Cluster.CheckRollback(ctx, rec.Trial, back, nil)
	switch {
	case err != nil:
		r.request.err = fmt.Errorf("check the last good version: %w", err)
	case obstacle != "":
		r.request.err = fmt.Errorf("%s; correct the file, or undo the edit in it", obstacle)
	default:
		r.cfg.Log.Info("rolling back an edit at the operator's request", "file", file)
		r.rollBack(file, restored)
		r.request.rolledBack = true
	}
}
