package reconciler

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// ConfirmWipe returns an error if another PV forbids the wipe that is about to begin. It reads the
// API, because the task may have been queued for hours, and the cache may be stale.
func (r *Reconciler) ConfirmWipe(ctx context.Context, task lifecycle.Task) error {
	if r.cfg.Node.Standalone {
		return nil // A standalone node's watch has no selector, and its API is in this process.
	}
	f := lifecycle.Facts{Path: task.Record.Path, Entry: task.Entry, Record: task.Record, PV: task.PV, Node: r.cfg.Node, DueAt: time.Now()}
	if err := r.checkUnshared(ctx, f, f.DueAt); err != nil {
		return err
	}
	return r.checkNotMovedHere(ctx, f)
}

// checkUnshared returns an error if the API, at or after since, has a PV other than f.PV that
// shares the volume's storage and is not itself due to be wiped.
func (r *Reconciler) checkUnshared(ctx context.Context, f lifecycle.Facts, since time.Time) error {
	pvs, err := r.cfg.ListPVs(ctx, since)
	if err != nil {
		return fmt.Errorf("not wiped yet: look for other PersistentVolumes of this node: %w", err)
	}
	scan := r.cfg.Cache.Scan()
	for _, pv := range pvs {
		own := f.PV != nil && pv.UID == f.PV.UID
		due := localpv.Discovered(pv) && localpv.Reclaimable(pv)
		if own || due {
			continue
		}
		shared, err := r.sharesStorage(ctx, scan, f, pv)
		if err != nil {
			return fmt.Errorf("not wiped yet: %w", err)
		}
		if shared {
			return fmt.Errorf("not wiped: %s", lifecycle.Conflict{Path: localpv.Path(pv), PV: pv})
		}
	}
	return nil
}

// sharesStorage applies the rules of [Reconciler.conflicts] to a PV that the cache may lack.
func (r *Reconciler) sharesStorage(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, pv *v1.PersistentVolume) (bool, error) {
	path := localpv.Path(pv)
	if path == f.Path {
		return true, nil
	}
	id, err := diskprobe.ParseIdentity(pv.Annotations[localpv.AnnIdentity])
	if err == nil && id.Compare(f.Entry.Identity) == diskprobe.Same {
		return true, nil
	}

	entry := scan.Entries[path]
	if entry != nil && (entry.Err == nil || localpv.Discovered(pv)) {
		return overlap(&f.Entry, &entry.Entry), nil
	}
	target := r.resolve(ctx, scan, path)
	if overlap(&f.Entry, target) {
		return true, nil
	}
	if unresolved(target) {
		return false, fmt.Errorf("PersistentVolume %s may share its storage: %w", pv.Name, target.Err)
	}
	return false, nil
}
