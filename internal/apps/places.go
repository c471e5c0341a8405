package apps

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// KeptPlaces returns the [revision.Record.KeptPlaces] of all applications, once Run has read the records. It is
// safe for concurrent use.
func (c *Controller) KeptPlaces(ctx context.Context) (workload.Places, error) {
	select {
	case <-c.loaded:
		return *c.places.Load(), nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Controller) publishPlaces() {
	var all workload.Places
	for _, a := range c.apps {
		all = append(all, a.KeptPlaces...)
	}
	c.places.Store(&all)
}

// placesToKeep returns the places that an application keeps once the workloads among objects are stopped. Only a stop
// during a hold keeps any, because the owner may be following the remedy of a move.
func (c *Controller) placesToKeep(ctx context.Context, a *application, objects []manifest.Document) (workload.Places, error) {
	places := a.KeptPlaces
	isHeld := c.facts(a).Invalid || (a.forward != nil && len(a.forward.result.problems) > 0)
	if !isHeld && len(places) == 0 {
		return nil, nil
	}
	s, err := c.cfg.Cluster.Snapshot(ctx)
	if err != nil {
		return nil, err
	}
	for _, d := range objects {
		if rollout.IsLongRunning(d.Key) {
			places = places.With(rollout.WorkloadKey(d.Key), s.Pods())
		}
	}
	return places, nil
}

// passPlaces gives the kept places of each workload that an edit renames to its successor.
func (a *application) passPlaces(e rollout.Edit) {
	added := e.Added()
	for _, removed := range e.Removed() {
		i := slices.IndexFunc(added, func(d manifest.Document) bool { return rollout.IsLongRunning(d.Key) && preflight.IsRenamed(removed, d) })
		if i >= 0 && rollout.IsLongRunning(removed.Key) {
			a.KeptPlaces = a.KeptPlaces.Renamed(rollout.WorkloadKey(removed.Key), rollout.WorkloadKey(added[i].Key))
			added = slices.Delete(added, i, i+1)
		}
	}
}

// reviewPlaces frees the kept places once the held edit is undone, or new pods have taken them. A StatefulSet creates
// each pod only when the one before is ready.
func (c *Controller) reviewPlaces(a *application, snapshot snapshotFunc) error {
	switch {
	case len(a.KeptPlaces) == 0:
	case a.run == stopped && a.runsSource() && !c.facts(a).Invalid:
		a.KeptPlaces = nil
	case a.run == following && !a.progress.Applying && !a.frozen:
		s, err := snapshot()
		if err != nil {
			return err
		}
		shares := workload.Count(s.Pods())
		awaitsPod := func(d manifest.Document) bool {
			key := rollout.WorkloadKey(d.Key)
			return shares[key].Bound < min(a.KeptPlaces.Count(key), int(rollout.ReplicasOf(d)))
		}
		if slices.ContainsFunc(a.objects, awaitsPod) {
			c.wakeAt(time.Now().Add(rollout.SlowPollInterval))
		} else {
			a.KeptPlaces = nil
		}
	}
	return nil
}
