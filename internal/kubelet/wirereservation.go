package kubelet

import (
	"context"
	goruntime "runtime"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// bounds are those of all pods together on this machine. A reservation of more than it
// has is an error.
func (k *Kubelet) bounds() (podcgroup.Bounds, error) {
	r := k.cfg.Reservation
	if r == nil {
		return podcgroup.Bounds{MilliCPU: int64(goruntime.NumCPU()) * 1000}, nil
	}
	machine := hoststats.New(k.cfg.Dir)
	capacity, _, err := machine.Machine()
	if err != nil {
		return podcgroup.Bounds{}, err
	}
	if err := r.Check(capacity, k.cfg.Eviction.Reservation(capacity)); err != nil {
		return podcgroup.Bounds{}, err
	}
	free, err := machine.Free()
	if err != nil {
		return podcgroup.Bounds{}, err
	}
	var maxPIDs int64
	if free.Rlimit != nil && free.Rlimit.MaxPID != nil {
		maxPIDs = *free.Rlimit.MaxPID
	}
	return r.Bounds(capacity, maxPIDs), nil
}

// reserved is what is kept from pods, on top of what is withheld.
func (k *Kubelet) reserved() v1.ResourceList {
	if k.cfg.Reservation == nil {
		return nil
	}
	return k.cfg.Reservation.Resources
}

// boundPods sets the limits of all pods together, and tells of it as upstream does.
// Pods may have more than that already: it tries until they have less.
func (k *Kubelet) boundPods(ctx context.Context) error {
	if k.cfg.Reservation == nil {
		<-ctx.Done()
		return nil
	}
	// That the runtime does not answer is told by the Node's conditions.
	for failures := 1; k.cgroups.Resolve(ctx) != nil; failures++ {
		if !retry.Sleep(ctx, retry.Backoff(failures, 100*time.Millisecond, 2*time.Second)) {
			return nil
		}
	}
	for {
		err := k.cgroups.EnforceAllocatable(ctx)
		if err == nil {
			k.events.Eventf(k.nodeReference(), v1.EventTypeNormal, "NodeAllocatableEnforced", "Updated Node Allocatable limit across pods")
			<-ctx.Done()
			return nil
		}
		k.events.Eventf(k.nodeReference(), v1.EventTypeWarning, "FailedNodeAllocatableEnforcement", "Failed to update Node Allocatable Limits %q: %v", k.cgroups.AllPods(), err)
		if !retry.Sleep(ctx, time.Minute) {
			return nil
		}
	}
}
