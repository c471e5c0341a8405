package apps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// suspendedAnnotation marks a CronJob that Stop has suspended.
const suspendedAnnotation = "holdfast.dev/suspended-by-stop"

// Pause leaves the objects of an application as they are.
func (c *Controller) Pause(ctx context.Context, name string) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		next := paused
		switch a.run {
		case stopping, stopped:
			return a.checkRunning()
		case reviving:
			next = reviving
		default:
		}
		return c.enter(a, next, func(r *revision.Record) { r.PausedByOwner = true })
	})
}

// Resume undoes Pause, and the changes that were made to the objects meanwhile.
func (c *Controller) Resume(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		if !a.isPaused() {
			return a.checkRunning()
		}
		return c.start(ctx, a)
	})
}

// revertDrift prepares the end of a pause. If the active revision resets a ConfigMap or Secret, its pods are
// replaced as after an edit.
func (c *Controller) revertDrift(ctx context.Context, a *application) error {
	edit := rollout.Edit{After: a.objects, Others: c.objectsOfOthers(a), Opaque: len(a.Active.Charts) > 0, RestartOnChange: c.cfg.Checks.RestartsOnChange()}
	all, err := edit.RevertDrift(ctx, a.Reconfigurations, c.cfg.Cluster.Data, time.Now())
	if err != nil {
		return err
	}
	for release := range a.Active.Charts {
		if err := c.cfg.Charts.Reapply(ctx, release); err != nil {
			return err
		}
	}
	a.Reconfigurations = c.cfg.Cluster.WithoutIdle(ctx, all, a.objects)
	return nil
}

// Start undoes Stop, also one that is in progress or has failed. A pending edit passes its checks first. The
// active revision passes only that of its data, in stoppeddata.go: the other checks protect serving pods, and
// a hold would keep down the workloads that can start. A pod that cannot start reports its own cause.
func (c *Controller) Start(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		a.cancelStop()
		return c.start(ctx, a)
	})
}

var errNoSource = errors.New(`its files are invalid, missing or still being written; see "holdfast status"`)

// settleTimeout bounds the wait for files that are still being written.
const settleTimeout = 30 * time.Second

// awaitFiles returns once the node has read the files of an application, which a script may have just edited.
func (c *Controller) awaitFiles(ctx context.Context, name string) error {
	if err := c.cfg.Rescan(ctx); err != nil {
		return err
	}
	timeout := time.After(settleTimeout)
	for {
		next := c.NextReport()
		var isSettling bool
		err := c.read(ctx, name, func(a *application) { isSettling = a.source != nil && a.source.Settling })
		if err != nil || !isSettling {
			return err
		}
		select {
		case <-next:
		case <-timeout:
			return nil // The caller reports the state of the files.
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// StartWithoutData is Start for an owner who gives data up. The workloads start although their data is gone, and
// the pending edit is applied although it starts them on empty volumes. All other checks still apply.
func (c *Controller) StartWithoutData(ctx context.Context, name string) error {
	if err := c.awaitFiles(ctx, name); err != nil {
		return err
	}
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		source := c.facts(a).Source
		if source == "" {
			return errNoSource
		}
		a.cancelStop()
		if err := c.start(ctx, a); err != nil {
			return err
		}
		a.Data = a.Data.Release()
		a.waived = source
		if a.runsSource() {
			a.ImageData = nil
		}
		if a.forward != nil && a.forward.change == revision.Edited {
			drop(&a.forward)
		}
		return nil
	})
}

// start ends any suspension.
func (c *Controller) start(ctx context.Context, a *application) error {
	if a.run == following {
		return nil
	}
	if a.isPaused() {
		if err := c.revertDrift(ctx, a); err != nil {
			return err
		}
	}
	return c.enter(a, confirming, func(r *revision.Record) {
		r.StoppedWorkloads = nil
		r.PausedByOwner = false
	})
}

// StartPaused undoes the Stop of a paused application. It creates the workloads of the active revision, and applies
// no pending change. After a crash the application is paused, but may lack workloads until it is resumed.
func (c *Controller) StartPaused(ctx context.Context, name string) error {
	return c.withGoneData(ctx, name, func(_ context.Context, a *application, gone []datastate.Gone) error {
		a.cancelStop()
		workloads := slices.DeleteFunc(slices.Clone(a.objects), func(d manifest.Document) bool {
			return !rollout.IsWorkload(d.Key) || slices.Contains(a.StoppedWorkloads, d.Key)
		})
		return c.beginRevival(a, workloads, a.StoppedWorkloads, gone)
	})
}

// beginRevival starts some workloads, unless their data is gone. The application is paused, and the workloads
// stayStopped remain stopped.
func (c *Controller) beginRevival(a *application, workloads []manifest.Document, stayStopped []manifest.Key, gone []datastate.Gone) error {
	if len(a.ImageData) > 0 {
		return fmt.Errorf("nothing is started, because the move of its data has not finished; repeat %q", datacheck.MoveCommand(a.name))
	}
	start := datastate.Start{Workloads: workloads, Gone: datastate.Concerning(workloads, gone), MayBeEdited: a.MayBeEdited(c.facts(a))}
	if missing := a.Data.Missing(start); len(missing) > 0 {
		a.noteMissed(missing)
		message, remedy := a.DataHistory(a.name).DescribeMissing(missing)
		return fmt.Errorf("nothing is started, because %s; start the whole application to apply its edits; %s", message, remedy)
	}

	err := c.enter(a, reviving, func(r *revision.Record) {
		r.StoppedWorkloads = stayStopped
		r.PausedByOwner = r.PausedByOwner || len(stayStopped) == 0
		r.Data = r.Data.Start(start, time.Now())
	})
	if err != nil {
		return err
	}
	for _, d := range workloads {
		a.revived = append(a.revived, d.Key)
	}
	return nil
}

// revive ends the state reviving once the workloads exist, or cannot be created.
func (c *Controller) revive(ctx context.Context, a *application, snapshot snapshotFunc) error {
	s, err := snapshot()
	if err != nil {
		return err
	}
	for _, d := range a.objects {
		if a.applies(d.Key) {
			if err := c.unsuspendCronJob(ctx, d, s); err != nil {
				return err
			}
		}
	}

	isMissing := func(d manifest.Document) bool {
		return a.applies(d.Key) && !rollout.IsJob(d.Key) && s.Object(d.Key) == nil
	}
	if a.progress.Rejection == nil && slices.ContainsFunc(a.objects, isMissing) {
		a.wakeAt(time.Now().Add(rollout.PollInterval))
	} else {
		a.setRun(paused)
	}
	return nil
}

// undoSuspension ends the effects of a stop or a pause on the fields that the files do not set, and that the
// applier and Helm therefore leave alone. What it cannot undo becomes a warning.
func (c *Controller) undoSuspension(ctx context.Context, a *application, s *rollout.Snapshot) (err error) {
	if a.Repair != nil && a.Repair.Rescaled {
		uncached := *c.cfg.Cluster
		uncached.Cache = nil // only the managed fields show what kubectl has set
		if s, err = uncached.Snapshot(ctx); err != nil {
			return err
		}
	}

	a.leftovers = nil
	for _, d := range a.objects {
		live := s.Object(d.Key)
		err := c.unsuspendCronJob(ctx, d, s)
		switch {
		case live == nil, a.Repair == nil:
		case a.Repair.Rescaled:
			a.noteLeftovers(d, rollout.KubectlFields(live, a.Repair.Since))
		case rollout.ReplicasOf(s.AsApplied(d)) == 0 && !setsReplicas(d):
			err = c.patch(ctx, d.Key, `{"spec":{"replicas":1}}`)
		}
		if err != nil {
			return fmt.Errorf("resume %s: %w", d.Key, err)
		}
	}

	// Leftovers are sought from the next observation on, when the files have been applied again.
	if a.Repair != nil && !a.Repair.Rescaled {
		a.Repair = &revision.Repair{Since: a.Repair.Since, Rescaled: true}
	} else if len(a.leftovers) == 0 {
		a.Repair = nil
	}
	return nil
}

// unsuspendCronJob does nothing unless a document is that of a CronJob that Stop has suspended.
func (c *Controller) unsuspendCronJob(ctx context.Context, d manifest.Document, s *rollout.Snapshot) error {
	live := s.Object(d.Key)
	cronJob, isCronJob := d.Object.(*batchv1.CronJob)
	if !isCronJob || live == nil || live.GetAnnotations()[suspendedAnnotation] == "" {
		return nil
	}
	return c.patch(ctx, d.Key, fmt.Sprintf(`{"metadata":{"annotations":{%q:null}},"spec":{"suspend":%t}}`, suspendedAnnotation, ptr.Deref(cronJob.Spec.Suspend, false)))
}

// setsReplicas reports whether a document has spec.replicas. Its parsed object always has, by default.
func setsReplicas(d manifest.Document) bool {
	var obj struct{ Spec struct{ Replicas *int32 } }
	return json.Unmarshal(d.Written, &obj) == nil && obj.Spec.Replicas != nil
}

func (a *application) noteLeftovers(d manifest.Document, fields []string) {
	if len(fields) == 0 {
		return
	}
	message := fmt.Sprintf("kubectl has set %s, which the files do not set back", brief.List(fields, ", "))
	remedy := shellword.Remedyf("%q and %q create the workload again from its files; or add the change to them",
		shellword.Command("holdfast stop", a.name), shellword.Command("holdfast start", a.name))
	a.leftovers = append(a.leftovers, a.attribute(d.Warning(health.ManifestNotApplied, "spec", message, remedy)))
}
