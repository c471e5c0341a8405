package populator

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// These bound the wait for the watch to deliver a version of a PV that another watch has delivered.
const (
	catchUpTimeout      = 2 * time.Second
	catchUpPollInterval = 10 * time.Millisecond
)

// PVsAsOf returns this node's PVs from the cache, with every change up to the given version of one of them. The
// result is shared, and must not be modified. It returns false if the cache may be incomplete; the caller then has to
// list all PVs.
//
// Unlike with Verify, the cost does not grow with the cluster, because the scan for hidden PVs is repeated only
// when the Node's labels change. A hidden PV that is created after the scan counts once its labels are removed.
func (p *Populator) PVsAsOf(ctx context.Context, pv *v1.PersistentVolume) ([]*v1.PersistentVolume, bool) {
	select {
	case <-p.synced:
	default:
		return nil, false
	}
	if p.refreshNode(ctx, time.Now()) != nil {
		return nil, false
	}

	// A watch delivers changes in order, so a cache with that version has all earlier changes.
	checked := time.Now()
	if !p.hidesNoPV(ctx) || !p.awaitVersion(ctx, pv) {
		return nil, false
	}
	pvs := p.cfg.Cache.PVs()
	return pvs, p.watch.problem() == nil && p.labels.currentSince(checked)
}

// hidesNoPV reports whether the watch's label selector omitted none of this node's PVs at the last scan.
func (p *Populator) hidesNoPV(ctx context.Context) bool {
	if p.completeSince.Load() != nil {
		return true
	}
	hidden, err := p.hidden.Since(ctx, p.labels.unchangedSince(time.Time{}))
	if len(hidden) > 0 {
		p.WatchAllPVs(hidden[0])
	}
	return err == nil && len(hidden) == 0
}

// awaitVersion reports whether the cache gets the given version of a PV within catchUpTimeout.
func (p *Populator) awaitVersion(ctx context.Context, pv *v1.PersistentVolume) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	isSame := func(cached *v1.PersistentVolume) bool {
		return cached.UID == pv.UID && cached.ResourceVersion == pv.ResourceVersion
	}
	for {
		if live, _ := p.cfg.Cache.PVsAt(localpv.Path(pv)); slices.ContainsFunc(live, isSame) {
			return true
		}
		if !retry.Sleep(ctx, catchUpPollInterval) {
			return false
		}
	}
}
