package runtimehost

import (
	"context"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// reapOrphans periodically removes the containers and shims that containerd has lost track of, until
// ctx is done.
func (h *Host) reapOrphans(ctx context.Context, cri runtimeapi.RuntimeServiceClient) {
	tick := time.NewTicker(h.reapPeriod)
	defer tick.Stop()
	starts := startReaper{cfg: h.cfg, cri: cri}
	shims := shimReaper{cfg: h.cfg}
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		// Reap containers first, because they keep their shims in use.
		removed, err := starts.scan(ctx)
		if ignoreCancel(ctx, err) != nil {
			h.cfg.Log.Warn("cannot remove containers whose start was interrupted; will retry", "err", err)
		}
		for _, id := range removed {
			h.cfg.Log.Info("removed a container whose start was interrupted", "object", id)
		}
		ended, err := shims.scan()
		if err != nil {
			h.cfg.Log.Warn("cannot kill orphaned shims; will retry", "err", err)
		}
		for _, sandbox := range ended {
			h.cfg.Log.Info("killed an orphaned shim", "object", sandbox)
		}
	}
}
