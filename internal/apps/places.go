package apps

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A place is the CPU and memory that the scheduler has granted to one pod. A stop normally frees the places of an
// application. But if an edit is held, the owner is probably stopping the application only to copy its data. A pending
// pod of another application must not take the memory meanwhile, or the application could not start again. So such a
// stop keeps the places, in [revision.Record.KeptPlaces], and the scheduler counts them as used.

// KeptPlaces returns the kept places of all applications, once Run has read the records. It is safe for concurrent use.
func (c *Controller) KeptPlaces(ctx context.Context) (workload.Places, error) {
	return c.places.get(ctx)
}

func keptPlacesOf(apps []*application) (all workload.Places) {
	for _, a := range apps {
		all = append(all, a.KeptPlaces...)
	}
	return all
}

// keepPlaces adds the places of the workloads among objects, which are about to be stopped, if an edit is held.
func (a *application) keepPlaces(objects []manifest.Document, f revision.Facts, snapshot snapshotFunc) error {
	isHeld := f.Invalid || (a.forward != nil && len(a.forward.result.problems) > 0)
	if !isHeld && len(a.KeptPlaces) == 0 {
		return nil
	}
	s, err := snapshot()
	if err != nil {
		return err
	}
	for _, d := range objects {
		if rollout.IsLongRunning(d.Key) {
			a.KeptPlaces = a.KeptPlaces.With(rollout.WorkloadKey(d.Key), s.Pods())
		}
	}
	return nil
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
// each pod only when the one before is ready, so the review may have to be repeated at reviewAt.
func (a *application) reviewPlaces(f revision.Facts, snapshot snapshotFunc) (reviewAt time.Time, _ error) {
	switch {
	case len(a.KeptPlaces) == 0:
	case a.run == stopped && a.runsSource() && !f.Invalid:
		a.KeptPlaces = nil
	case a.run == following && !a.progress.Applying && !a.frozen:
		s, err := snapshot()
		if err != nil {
			return time.Time{}, err
		}
		shares := workload.Count(s.Pods())
		awaitsPod := func(d manifest.Document) bool {
			key := rollout.WorkloadKey(d.Key)
			return shares[key].Bound < min(a.KeptPlaces.Count(key), int(rollout.ReplicasOf(d)))
		}
		if slices.ContainsFunc(a.objects, awaitsPod) {
			return time.Now().Add(rollout.SlowPollInterval), nil
		}
		a.KeptPlaces = nil
	}
	return time.Time{}, nil
}
