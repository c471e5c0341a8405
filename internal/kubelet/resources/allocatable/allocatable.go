// Package allocatable computes and enforces Node Allocatable, the limit on the CPU, memory and
// process IDs of all pods together, and enforces the reservations of the host's daemons.
package allocatable

import (
	"context"
	"log/slog"
	goruntime "runtime"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/resources/podcgroup"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// host describes the host's resources.
type host interface {
	// Machine returns the capacity and the description of the host.
	Machine() (v1.ResourceList, v1.NodeSystemInfo, error)
	// Free returns the current usage, which includes the limit on process IDs.
	Free() (statsapi.NodeStats, error)
}

// Bounds returns the limits of all pods together. Without a reservation there are none, and only
// the CPU weight is set. evictionReserve computes the amounts that the eviction thresholds set aside
// from a capacity. Bounds fails if those amounts plus the reservation exceed the host's capacity.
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
	// EnforceReserved writes the limits of a daemons' cgroup.
	EnforceReserved(ctx context.Context, r podcgroup.Reserved) error
	// AllPods returns the cgroup's name.
	AllPods() string
}

// An Enforcer applies the limits to the parent cgroup of all pods and to the reserved cgroups.
type Enforcer struct {
	Enabled  bool // if false, Run does nothing
	Reserved []podcgroup.Reserved
	Cgroups  cgroups
	Recorder record.EventRecorder
	Node     *v1.ObjectReference
	Log      *slog.Logger
}

// Run applies the limits, then waits until ctx is done. A cgroup may already use more than its
// limits allow, or not exist yet, so it retries every minute. Each attempt emits upstream's event.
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
	podsLimited := false
	pending := slices.Clone(e.Reserved)
	for {
		if !podsLimited {
			podsLimited = e.limitPods(ctx)
		}
		pending = slices.DeleteFunc(pending, func(r podcgroup.Reserved) bool { return e.limitReserved(ctx, r) })
		if podsLimited && len(pending) == 0 {
			return
		}
		if !retry.Sleep(ctx, time.Minute) {
			return
		}
	}
}

// Upstream's event reasons.
const (
	reasonEnforced = "NodeAllocatableEnforced"
	reasonFailed   = "FailedNodeAllocatableEnforcement"
)

func (e *Enforcer) limitPods(ctx context.Context) (ok bool) {
	if err := e.Cgroups.EnforceAllocatable(ctx); err != nil {
		e.Recorder.Eventf(e.Node, v1.EventTypeWarning, reasonFailed, "Failed to update Node Allocatable Limits %q: %v", e.Cgroups.AllPods(), err)
		return false
	}
	e.Recorder.Eventf(e.Node, v1.EventTypeNormal, reasonEnforced, "Updated Node Allocatable limit across pods")
	return true
}

// limitReserved applies the limits of one reserved cgroup. Unlike limitPods it also logs a failure,
// because the upstream kubelet would exit on it.
func (e *Enforcer) limitReserved(ctx context.Context, r podcgroup.Reserved) (ok bool) {
	if err := e.Cgroups.EnforceReserved(ctx, r); err != nil {
		e.Log.Warn("cannot limit a reserved cgroup; will retry", "path", r.Cgroup, "err", err)
		e.Recorder.Eventf(e.Node, v1.EventTypeWarning, reasonFailed, "Failed to enforce %s cgroup limits on %q: %v", r.Kind, r.Cgroup, err)
		return false
	}
	e.Recorder.Eventf(e.Node, v1.EventTypeNormal, reasonEnforced, "Updated limits on %s cgroup %s", r.Kind, r.Cgroup)
	return true
}
