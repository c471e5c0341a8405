package kubelet

import (
	"context"
	"net/netip"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// A drainingSyncer stops a deleted pod only once Services have stopped sending it new connections.
type drainingSyncer struct {
	podworker.Syncer
	waitDrained func(context.Context, netip.Addr) // nil: do not wait
}

// SyncTerminating does not wait for a pod on the host network, whose address other endpoints share,
// nor for a pod that is not deleted in the API, which remains an endpoint until it has stopped.
func (s drainingSyncer) SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error {
	if s.waitDrained != nil && pod.DeletionTimestamp != nil && !pod.Spec.HostNetwork {
		for _, ip := range status.IPs {
			if addr, err := netip.ParseAddr(ip); err == nil {
				s.waitDrained(ctx, addr)
			}
		}
	}
	return s.Syncer.SyncTerminating(ctx, pod, status, grace)
}
