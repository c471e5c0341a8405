package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

var errStartedAgain = errors.New("another command has started it again")

// A stopAttempt deletes the workloads of an application in the background.
type stopAttempt struct {
	// only is the one workload to delete, or zero for all.
	only   manifest.Key
	cancel context.CancelCauseFunc
	// ended is closed once err is set.
	ended chan struct{}
	err   error
}

// Stop deletes the workloads of an application, as pruning would. Scaling them down would not work for every
// kind, and would erase the claims of some StatefulSets. The stop goes on if ctx ends. If a deletion fails, the
// application is paused. After a crash it is as it was before.
func (c *Controller) Stop(ctx context.Context, name string) error {
	return c.stop(ctx, name, func(*application) (manifest.Key, error) { return manifest.Key{}, nil })
}

// stop is Stop for the workload that choose returns, or for all if that is zero.
func (c *Controller) stop(ctx context.Context, name string, choose func(*application) (manifest.Key, error)) error {
	var attempt *stopAttempt
	err := c.with(ctx, name, func(ctx context.Context, a *application) error {
		only, err := choose(a)
		switch {
		case err != nil:
		case a.stop == nil:
			err = c.beginStop(ctx, a, only)
		case a.stop.only != only:
			err = errStopping
		}
		attempt = a.stop
		return err
	})
	if err != nil {
		return err
	}

	select {
	case <-attempt.ended:
		return attempt.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// beginStop sets a.stop. ctx is that of Run.
func (c *Controller) beginStop(ctx context.Context, a *application, only manifest.Key) error {
	selected := func(docs []manifest.Document) []manifest.Document {
		return slices.DeleteFunc(slices.Clone(docs), func(d manifest.Document) bool { return only != manifest.Key{} && d.Key != only })
	}
	if !a.isSuspended() && a.progress.Applying && len(a.Active.Charts) > 0 {
		return errors.New("its chart is being applied; try again when Helm has finished")
	}
	if err := c.cfg.Checks.CheckStop(ctx, a.name, selected(a.objects)); err != nil {
		return err
	}
	snapshot := func() (*rollout.Snapshot, error) { return c.cfg.Cluster.Snapshot(ctx) }
	if err := a.keepPlaces(selected(a.objects), c.facts(a), snapshot); err != nil {
		return err
	}
	a.noteDataRisk()
	if err := c.save(); err != nil {
		return err
	}
	c.places.set(keptPlacesOf(c.sorted()))

	ctx, cancel := context.WithCancelCause(ctx)
	attempt := &stopAttempt{only: only, cancel: cancel, ended: make(chan struct{})}
	a.setRun(stopping)
	a.stop = attempt
	name, active, good := a.name, selected(a.objects), selected(cmp.Or(a.Fallback, a.Active).Documents)
	c.running.Go(func() {
		defer c.wake.Notify()
		defer close(attempt.ended)
		defer cancel(nil)

		found, err := c.stopWorkloads(ctx, active, good)
		if err == nil {
			err = c.call(ctx, func(context.Context) error { return c.finishStop(a, only, found) })
		}
		switch {
		case err == nil:
		case ctx.Err() != nil:
			attempt.err = fmt.Errorf("application %s: %w", name, context.Cause(ctx))
		default:
			attempt.err = fmt.Errorf("application %s is paused, and only partly stopped: %w", name, err)
		}
	})
	return nil
}

// finishStop records that the workloads of a stop are gone, and where they have data.
func (c *Controller) finishStop(a *application, only manifest.Key, found datastate.Found) error {
	isWhole := only == manifest.Key{}
	a.revived = without(a.revived, only)
	next := paused
	switch {
	case isWhole:
		next = stopped
	case len(a.revived) > 0:
		next = reviving
	}

	return c.enter(a, next, func(r *revision.Record) {
		if !isWhole {
			r.StoppedWorkloads = append(without(r.StoppedWorkloads, only), only)
			r.DownWorkloads = without(r.DownWorkloads, only)
		}
		r.NoteStop(found, datacheck.BootID())
		r.Data = r.Data.EndWarnings(func(w datastate.Warning) bool { return isWhole || w.Workload == only })
	})
}

// cancelStop ends a stop that is in progress, which leaves the application paused.
func (a *application) cancelStop() {
	if a.stop != nil {
		a.stop.cancel(errStartedAgain)
		<-a.stop.ended
		a.collectStop()
	}
}

// noteDataRisk records the risk to data before the pods that would show it are deleted.
func (a *application) noteDataRisk() {
	if a.Trial != nil {
		a.Trial.Ran = a.Trial.DataRisk()
	}
}

// collectStop ends the state stopping with its attempt. If that has failed, the application is paused.
func (a *application) collectStop() {
	if a.stop == nil {
		return
	}
	select {
	case <-a.stop.ended:
		if a.run == stopping {
			a.Mode = cmp.Or(a.Mode, revision.Paused)
			a.setRun(savedRunState(a.Mode))
		}
		a.stop = nil
	default:
	}
}

// stopWorkloads deletes the workloads among the objects of the active and of the last good revision, and lets Jobs run
// to their end. A CronJob with a running Job is suspended instead: its deletion would kill the Job, and its successor
// would not wait for an orphan. It returns where the workloads of the active revision have data.
func (c *Controller) stopWorkloads(ctx context.Context, active, good []manifest.Document) (datastate.Found, error) {
	stop, err := c.cfg.Checks.Data.PrepareStop(ctx)
	if err != nil {
		return nil, err
	}

	workloads := sets.New[manifest.Key]()
	for _, d := range slices.Concat(active, good) {
		if pod, _ := d.Pod(); pod != nil && !rollout.IsJob(d.Key) {
			workloads.Insert(d.Key)
		}
	}

	var stops errgroup.Group
	for key := range workloads {
		stops.Go(func() error {
			if stop.Before.HasRunningJob(key) {
				return c.patch(ctx, key, fmt.Sprintf(`{"metadata":{"annotations":{%q:"true"}},"spec":{"suspend":true}}`, suspendedAnnotation))
			}
			return c.cfg.Applier.Delete(ctx, key)
		})
	}
	if err := stops.Wait(); err != nil {
		return nil, err
	}
	// Some programs write their first file when they stop.
	return stop.DataOf(ctx, slices.DeleteFunc(active, func(d manifest.Document) bool { return !workloads.Has(d.Key) })...), nil
}
