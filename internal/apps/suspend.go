package apps

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// suspendedAnnotation marks a CronJob that Stop has suspended.
const suspendedAnnotation = "holdfast.dev/suspended-by-stop"

var errStopping = errors.New("it is being stopped")

// setMode changes the mode of an application durably.
func (c *Controller) setMode(a *application, mode revision.State) error {
	if a.activity == stopping && mode != revision.Stopped {
		return errStopping
	}
	before := *a.Record
	a.Mode = mode
	if mode == "" {
		a.StoppedWorkloads = nil
	}
	if mode == revision.Paused || before.Mode == revision.Paused {
		a.Repair = &revision.Repair{Since: time.Now()}
		if before.Repair != nil {
			a.Repair.Since = before.Repair.Since
		}
	}
	if err := c.save(); err != nil {
		*a.Record = before
		return err
	}
	if before.Mode != mode {
		c.cfg.Log.Info("changed the mode of an application", "name", a.name, "to", cmp.Or(mode, "Running"))
		c.received = nil // the mode may have deferred a move or a removal
		a.activity = confirming
		a.leftovers = nil
		a.observeSoon()
	}
	return nil
}

// checkRunning returns an error if an application is paused or stopped.
func (a *application) checkRunning() error {
	if a.activity == stopping {
		return errStopping
	}
	switch {
	case a.Mode == revision.Stopped:
		return fmt.Errorf(`it is stopped; run "holdfast start %s"`, shellword.Quote(a.name))
	case len(a.StoppedWorkloads) > 0:
		return fmt.Errorf(`%s is stopped; run "holdfast start %s"`, a.StoppedWorkloads[0], shellword.Quote(a.name))
	case a.Mode == revision.Paused:
		return fmt.Errorf(`it is paused; run "holdfast resume %s"`, shellword.Quote(a.name))
	default:
		return nil
	}
}

// Pause leaves the objects of an application as they are.
func (c *Controller) Pause(ctx context.Context, name string) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		if a.Mode == revision.Stopped {
			return a.checkRunning()
		}
		return c.setMode(a, revision.Paused)
	})
}

// Resume undoes Pause, and the changes that were made to the objects meanwhile.
func (c *Controller) Resume(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		if a.Mode != revision.Paused {
			return a.checkRunning()
		}
		return c.endPause(ctx, a)
	})
}

// endPause applies the active revision again. If that resets a ConfigMap or Secret, its pods are replaced as
// after an edit.
func (c *Controller) endPause(ctx context.Context, a *application) error {
	edit := rollout.Edit{After: a.objects, Others: c.objectsOfOthers(a), Opaque: len(a.Active.Charts) > 0, RestartOnChange: c.cfg.RestartOnChange}
	all, err := edit.RevertDrift(ctx, a.Reconfigurations, c.cfg.Cluster.Data, time.Now())
	if err != nil {
		return err
	}
	for release := range a.Active.Charts {
		if err := c.cfg.Charts.Reapply(ctx, release); err != nil {
			return err
		}
	}
	a.Reconfigurations = all
	return c.setMode(a, "")
}

// Start undoes Stop, also one that is in progress or has failed.
func (c *Controller) Start(ctx context.Context, name string) error {
	return c.with(ctx, name, func(ctx context.Context, a *application) error {
		a.cancelStop()
		return c.start(ctx, a)
	})
}

func (c *Controller) start(ctx context.Context, a *application) error {
	if a.Mode == revision.Paused {
		return c.endPause(ctx, a)
	}
	return c.setMode(a, "")
}

// StartPaused undoes the Stop of a paused application. It creates the workloads of the active revision, and applies
// no pending change. After a crash the application is paused, but may lack workloads until it is resumed.
func (c *Controller) StartPaused(ctx context.Context, name string) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		a.cancelStop()
		if err := c.setMode(a, revision.Paused); err != nil {
			return err
		}
		a.activity = reviving
		return nil
	})
}

// revives reports whether the activity reviving applies an object.
func (a *application) revives(key manifest.Key) bool {
	return rollout.IsWorkload(key) && !slices.Contains(a.StoppedWorkloads, key)
}

// revive ends the activity reviving once the workloads exist, or cannot be created.
func (c *Controller) revive(ctx context.Context, a *application, snapshot snapshotFunc) error {
	s, err := snapshot()
	if err != nil {
		return err
	}
	for _, d := range a.objects {
		if a.revives(d.Key) {
			if err := c.unsuspendCronJob(ctx, d, s); err != nil {
				return err
			}
		}
	}

	isMissing := func(d manifest.Document) bool {
		return a.revives(d.Key) && !rollout.IsJob(d.Key) && s.Object(rollout.ObjectOf(d.Key)) == nil
	}
	if a.progress.Rejection == nil && slices.ContainsFunc(a.objects, isMissing) {
		c.wakeAt(time.Now().Add(rollout.PollInterval))
	} else {
		a.activity = confirming
	}
	return nil
}

// undoSuspension ends the effects of a stop or a pause on the fields that the files do not set, and that the
// applier and Helm therefore leave alone. What it cannot undo becomes a warning.
func (c *Controller) undoSuspension(ctx context.Context, a *application, s *rollout.Snapshot) error {
	a.leftovers = nil
	for _, d := range a.objects {
		live := s.Object(rollout.ObjectOf(d.Key))
		err := c.unsuspendCronJob(ctx, d, s)
		switch {
		case live == nil, a.Repair == nil:
		case a.Repair.Rescaled:
			a.noteLeftovers(d, rollout.KubectlFields(live, a.Repair.Since))
		case s.IsScaledToZero(rollout.ObjectOf(d.Key)) && !setsReplicas(d):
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
	live := s.Object(rollout.ObjectOf(d.Key))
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
	const maxNamed = 3
	named := strings.Join(fields[:min(len(fields), maxNamed)], ", ")
	if len(fields) > maxNamed {
		named += " and more"
	}
	message := fmt.Sprintf("kubectl has set %s, which the files do not set back", named)
	remedy := fmt.Sprintf(`"holdfast stop %[1]s" and "holdfast start %[1]s" create the workload again from its files; or add the change to them`, shellword.Quote(a.name))
	a.leftovers = append(a.leftovers, a.attribute(d.Warning(health.ManifestNotApplied, "spec", message, remedy)))
}
