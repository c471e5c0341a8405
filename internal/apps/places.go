package apps

import (
	"context"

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

// placesToKeep returns the places that an application keeps once the servers among objects are stopped. Only a stop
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
		if rollout.IsServer(d.Key) {
			places = places.With(rollout.WorkloadKey(d.Key), s.Pods())
		}
	}
	return places, nil
}

// reviewPlaces frees the kept places once the workloads exist again, or the held edit is undone.
func (c *Controller) reviewPlaces(a *application) {
	isBack := a.run == following && !a.progress.Applying && !a.frozen
	if len(a.KeptPlaces) > 0 && (isBack || (a.run == stopped && a.runsSource() && !c.facts(a).Invalid)) {
		a.KeptPlaces = nil
	}
}
