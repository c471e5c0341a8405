// Package allocatable computes and enforces Node Allocatable, the limit on the CPU, memory and
// process IDs of all pods together.
package allocatable

import (
	"context"
	goruntime "runtime"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// host describes the host's resources.
type host interface {
	Machine() (v1.ResourceList, v1.NodeSystemInfo, error)
	Free() (statsapi.NodeStats, error)
}

// Bounds returns the limits of all pods together. Without a reservation there are none, and only
// the CPU weight is set. It fails if the reservation and the eviction thresholds, which
// evictionReserve computes from the capacity, exceed the host's capacity.
func Bounds(h host, r *podcgroup.Reservation, evictionReserve func(v1.ResourceList) v1.ResourceList) (podcgroup.Bounds, error) {
	if r == nil {
		return podcgroup.Bounds{MilliCPU: int64(goruntime.NumCPU()) * 1000}, nil
	}
	capacity, _, err := h.Machine()
	if err != nil {
		return podcgroup.Bounds{}, err
	}
	if err := r.Check(capacity, evictionReserve(capacity)); err != nil {
		return podcgroup.Bounds{}, err
	}
	free, err := h.Free()
	if err != nil {
		return podcgroup.Bounds{}, err
	}
	var maxPIDs int64
	if free.Rlimit != nil && free.Rlimit.MaxPID != nil {
		maxPIDs = *free.Rlimit.MaxPID
	}
	return r.Bounds(capacity, maxPIDs), nil
}

// cgroups manages the parent cgroup of all pods.
type cgroups interface {
	// Resolve determines the cgroup driver, which may require a response from the runtime.
	Resolve(ctx context.Context) error
	// EnforceAllocatable writes the limits.
	EnforceAllocatable(ctx context.Context) error
	// AllPods returns the cgroup's name.
	AllPods() string
}

// An Enforcer applies the limits to the parent cgroup of all pods.
type Enforcer struct {
	Enabled  bool // if false, Run does nothing
	Cgroups  cgroups
	Recorder record.EventRecorder
	Node     *v1.ObjectReference
}

// Run applies the limits, then waits until ctx is done. The pods may already use more than the
// limits allow, so it retries every minute. Each attempt emits upstream's event.
func (e *Enforcer) Run(ctx context.Context) error {
	if e.Enabled {
		e.enforce(ctx)
	}
	<-ctx.Done()
	return nil
}

// enforce returns when the limits are applied or ctx is done.
func (e *Enforcer) enforce(ctx context.Context) {
	// An unresponsive runtime is reported through the Node's conditions, not here.
	for attempt := 1; e.Cgroups.Resolve(ctx) != nil; attempt++ {
		if !retry.Sleep(ctx, retry.Backoff(attempt, 100*time.Millisecond, 2*time.Second)) {
			return
		}
	}
	for {
		err := e.Cgroups.EnforceAllocatable(ctx)
		if err == nil {
			e.Recorder.Eventf(e.Node, v1.EventTypeNormal, "NodeAllocatableEnforced", "Updated Node Allocatable limit across pods")
			return
		}
		e.Recorder.Eventf(e.Node, v1.EventTypeWarning, "FailedNodeAllocatableEnforcement",
			"Failed to update Node Allocatable Limits %q: %v", e.Cgroups.AllPods(), err)
		if !retry.Sleep(ctx, time.Minute) {
			return
		}
	}
}
