package populator

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/pvscan"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Verify reports whether a caller that read the cache at or after since saw every PV of this node.
// Two things can hide a PV: the watch's label selector, and an outdated label of the cached Node.
// If Verify returns false, the cache is being completed and will report its paths as changed. Run
// must be running.
//
// It waits for a scan of all labelled PVs, which callers share. Call it only before a step that a
// hidden PV would forbid. It fails while the watch is interrupted, because the cache may then lack
// any PV.
func (p *Populator) Verify(ctx context.Context, since time.Time) (bool, error) {
	scanSince, err := p.watch.liveSince(since)
	if err != nil {
		return false, err
	}
	if err := p.refreshNode(ctx, scanSince); err != nil {
		return false, err
	}
	if !p.labels.currentSince(since) {
		return false, nil
	}
	if completeSince := p.completeSince.Load(); completeSince != nil {
		return !since.Before(*completeSince), nil
	}

	hidden, err := p.hidden.Since(ctx, p.labels.unchangedSince(scanSince))
	if err != nil {
		return false, err
	}
	if len(hidden) > 0 {
		p.WatchAllPVs(hidden[0])
		return false, nil
	}
	return p.labels.currentSince(since), nil
}

// ListPVs returns this node's PVs from a scan of all PVs that began at or after since. The PVs
// are shared, and must not be modified. Run must be running.
//
// It fails while the watch is interrupted: only the watch can report a PV that a claim has used
// and that is already deleted.
func (p *Populator) ListPVs(ctx context.Context, since time.Time) ([]*v1.PersistentVolume, error) {
	pvs, err := p.scanAll(ctx, since)
	return slices.DeleteFunc(pvs, func(pv *v1.PersistentVolume) bool { return !p.concernsNode(pv) }), err
}

// ListOtherPVs is ListPVs for the PVs of other nodes whose data may be on an entry of the cache's scan. Both share
// their scans.
func (p *Populator) ListOtherPVs(ctx context.Context, since time.Time) ([]*v1.PersistentVolume, error) {
	pvs, err := p.scanAll(ctx, since)
	return slices.DeleteFunc(pvs, p.concernsNode), err
}

func (p *Populator) scanAll(ctx context.Context, since time.Time) ([]*v1.PersistentVolume, error) {
	since, err := p.watch.liveSince(since)
	if err != nil {
		return nil, err
	}
	if err := p.refreshNode(ctx, time.Now()); err != nil {
		return nil, err
	}
	pvs, err := p.all.Since(ctx, p.labels.unchangedSince(since))
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(pvs, p.isHidden); i >= 0 {
		p.WatchAllPVs(pvs[i])
	}
	return slices.Clone(pvs), nil
}

// reappearsHere reports whether an entry of this node may have the data of the claim of pv.
func (p *Populator) reappearsHere(pv *v1.PersistentVolume) bool {
	id, ok := localpv.DataIdentity(pv)
	if !ok {
		return false
	}
	for _, e := range p.cfg.Cache.Scan().Entries {
		if id.ReappearsAs(e.Identity) {
			return true
		}
	}
	return false
}

// concernsNode reports whether a pod on this node can use pv, or pv may have data here. The node may
// have lost the label that pv selects. A cached PV then still counts if a claim has used it, or if
// it was created for a discovered disk.
func (p *Populator) concernsNode(pv *v1.PersistentVolume) bool {
	if localpv.Reaches(pv, p.cfg.Cache.Node()) {
		return true
	}
	mayHaveData := localpv.ClaimUID(pv) != "" || localpv.Discovered(pv)
	return mayHaveData && p.isCached(pv)
}

func (p *Populator) isCached(pv *v1.PersistentVolume) bool {
	if !localpv.HasPath(pv) {
		return false
	}
	live, _ := p.cfg.Cache.PVsAt(localpv.Path(pv))
	return slices.ContainsFunc(live, func(cached *v1.PersistentVolume) bool { return cached.UID == pv.UID })
}

func (p *Populator) isHidden(pv *v1.PersistentVolume) bool {
	return p.concernsNode(pv) && localpv.Hidden(pv, p.cfg.NodeName)
}

// WatchAllPVs makes the populator watch all PVs, because the selector has hidden a PV of this node.
func (p *Populator) WatchAllPVs(hidden *v1.PersistentVolume) {
	if p.completeSince.Load() != nil {
		return
	}
	p.cfg.Log.Warn("a PersistentVolume of this node has another node's holdfast.dev/node-hash labels; watching all PersistentVolumes", "volume", hidden.Name)
	p.dropSelector.Notify()
}

// followVolumes caches this node's PVs until ctx is done. It calls listed after each list.
func (p *Populator) followVolumes(ctx context.Context, listed func()) {
	if !p.cfg.SingleNode {
		p.followSelected(ctx, listed)
	}
	if ctx.Err() != nil {
		return
	}
	completed := sync.OnceFunc(func() {
		p.completeSince.Store(new(time.Now()))
		p.cfg.Cache.TouchAll() // Verify has failed for the syncs that began earlier, so repeat them.
	})
	p.watchVolumes(ctx, "", p.cfg.Cache.DeletePV, func() {
		completed()
		listed()
	})
}

// followSelected watches with the node's selector, until a hidden PV is known or ctx is done.
func (p *Populator) followSelected(ctx context.Context, listed func()) {
	ctx, stop := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer stop()
	watcher.Go(func() {
		removed := func(last *v1.PersistentVolume) { p.handleRemoval(ctx, last) }
		p.watchVolumes(ctx, localpv.NodeSelector(p.cfg.NodeName), removed, listed)
	})
	select {
	case <-p.dropSelector:
	case <-ctx.Done():
	}
}

// watchVolumes blocks until ctx is done. It starts again when the Node's labels select other PVs.
func (p *Populator) watchVolumes(ctx context.Context, selector string, removed func(*v1.PersistentVolume), listed func()) {
	for ctx.Err() == nil {
		p.watchUntilRelabelled(ctx, selector, removed, listed)
	}
}

// shouldCache reports whether the watch delivers pv to the cache.
func (p *Populator) shouldCache(pv *v1.PersistentVolume) bool {
	if !localpv.HasPath(pv) {
		return false
	}
	p.labels.observe(pv)
	if !p.cfg.SingleNode && localpv.Mislabelled(pv, p.cfg.Cache.Node()) {
		p.mislabelled.add(pv)
	}
	if p.concernsNode(pv) || p.isCached(pv) {
		return true
	}
	isNew := pv.Status.Phase == v1.VolumePending
	if isNew && !localpv.Discovered(pv) {
		p.labels.pollNow.Notify() // The PV may select a label that the node has just gained.
	}
	return false
}

func (p *Populator) watchUntilRelabelled(ctx context.Context, selector string, removed func(*v1.PersistentVolume), listed func()) {
	ctx, cancel := p.labels.beginWatch(ctx)
	defer cancel()
	cfg := pvscan.Filter{Selector: selector, Match: p.shouldCache}.LoopConfig(p.cfg.Client, &listwatch.Funcs[*v1.PersistentVolume]{
		OnReplace: func(pvs []*v1.PersistentVolume) {
			pvs = slices.DeleteFunc(pvs, func(pv *v1.PersistentVolume) bool { return !p.concernsNode(pv) })
			p.cfg.Cache.ReplacePVs(pvs)
			if p.labels.listed(ctx) {
				p.cfg.Cache.TouchAll() // Verify has failed for the syncs that began earlier, so repeat them.
			}
			listed()
		},
		OnPut:    p.cfg.Cache.SetPV,
		OnDelete: removed,
	})
	cfg.Source = timedSource{Source: cfg.Source, state: &p.watch}
	cfg.Report = func(err error) {
		p.watch.report(err)
		if err != nil {
			p.cfg.Log.Warn("cannot watch PersistentVolumes", "err", err)
		}
	}
	if !p.cfg.SingleNode {
		cfg.Backoff = listwatch.ClusterBackoff
	}
	listwatch.New(cfg).Run(ctx)
}

// handleRemoval handles a PV that the watch with a selector reports as deleted. The server also
// reports that for a PV that has only gained another node's labels. The disk of such a PV is not
// free, so handleRemoval confirms the deletion first.
func (p *Populator) handleRemoval(ctx context.Context, last *v1.PersistentVolume) {
	// Only its claim delays the deletion of a PV, so a terminating PV without a claim is really gone.
	if last.DeletionTimestamp != nil && last.Status.Phase != v1.VolumeBound {
		p.cfg.Cache.DeletePV(last)
		return
	}
	p.retryUntilDone(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		current, err := p.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, last.Name, metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("confirm the deletion of PersistentVolume %s: %w", last.Name, err)
		}
		if err == nil && current.UID == last.UID {
			p.WatchAllPVs(current)
		} else {
			p.cfg.Cache.DeletePV(last)
		}
		return nil
	})
}
