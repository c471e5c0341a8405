package runtimehost

import (
	"context"
	"os"
	"slices"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// idleScanTicks is how many periods pass between scans for orphans while no task comes or goes.
const idleScanTicks = 60

// reapOrphans removes the containers and shims that containerd has lost track of, until ctx is done.
//
// A scan reads all of /proc, so most periods skip it. An orphan is the remainder of a [task] that was
// being created or deleted. Scans therefore begin when the directories of tasks change, and continue
// until no task is starting and no shim appears orphaned.
func (h *Host) reapOrphans(ctx context.Context, cri runtimeapi.RuntimeServiceClient) {
	tick := notify.NewTicker(h.reapPeriod)
	defer tick.Stop()
	starts := startReaper{cfg: h.cfg, cri: cri}
	shims := shimReaper{cfg: h.cfg}
	var lastChanges []int64
	// settled is set if the last scan followed no change, succeeded, and found nothing in progress.
	settled := false
	for ticks := 0; ; ticks++ {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		changes := h.cfg.taskChangeTimes()
		changed := !slices.Equal(changes, lastChanges)
		lastChanges = changes
		idleScanDue := ticks%idleScanTicks == 0
		if settled && !changed && !idleScanDue {
			continue
		}

		// Containers are removed first, because a shim that has a container does not count as orphaned.
		removed, errStarts := starts.scan(ctx)
		if ignoreCancel(ctx, errStarts) != nil {
			h.cfg.Log.Warn("cannot remove containers whose start was interrupted; will retry", "err", errStarts)
		}
		for _, id := range removed {
			h.cfg.Log.Info("removed a container whose start was interrupted", "object", id)
		}
		killed, errShims := shims.scan()
		if errShims != nil {
			h.cfg.Log.Warn("cannot kill orphaned shims; will retry", "err", errShims)
		}
		for _, sandbox := range killed {
			h.cfg.Log.Info("killed an orphaned shim", "object", sandbox)
		}
		failed := errStarts != nil || errShims != nil
		inProgress := starts.unstarted > 0 || len(shims.suspects) > 0
		settled = !changed && !failed && !inProgress
	}
}

// taskChangeTimes returns the modification times of the directories that have an entry for each task,
// shim or OCI container, in nanoseconds. The time of a missing directory is 0.
func (c Config) taskChangeTimes() []int64 {
	dirs := []string{c.bundle(criNamespace, ""), c.shimSocketDir()}
	for _, oci := range c.ociRuntimes() {
		dirs = append(dirs, oci.root)
	}
	times := make([]int64, len(dirs))
	for i, dir := range dirs {
		if info, err := os.Stat(dir); err == nil {
			times[i] = info.ModTime().UnixNano()
		}
	}
	return times
}
