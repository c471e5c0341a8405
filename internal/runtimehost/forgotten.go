package runtimehost

import (
	"context"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// reapForgotten takes away the containers and shims that containerd has lost sight
// of, until ctx ends.
func (h *Host) reapForgotten(ctx context.Context, cri runtimeapi.RuntimeServiceClient) {
	tick := time.NewTicker(h.reapPeriod)
	defer tick.Stop()
	starts, shims := startReaper{cfg: h.cfg, cri: cri}, shimReaper{cfg: h.cfg}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// Containers first: they keep their shims in use.
		removed, err := starts.look(ctx)
		if ignoreCancel(ctx, err) != nil {
			h.cfg.Log.Warn("containers whose start broke off stay for now", "err", err)
		}
		for _, id := range removed {
			h.cfg.Log.Info("removed a container whose start broke off", "object", id)
		}
		ended, err := shims.look()
		if err != nil {
			h.cfg.Log.Warn("shims that the container runtime has forgotten stay for now", "err", err)
		}
		for _, sandbox := range ended {
			h.cfg.Log.Info("ended a shim that the container runtime has forgotten", "object", sandbox)
		}
	}
}
