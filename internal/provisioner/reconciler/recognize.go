package reconciler

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// survey returns the claimed volumes and the entries of the node. Its cost grows with their number.
func (r *Reconciler) survey(scan *volumecache.Scan) lifecycle.Survey {
	s := lifecycle.Survey{Claimed: r.cfg.Ledger.Select((*lifecycle.Record).HasClaimData), Found: map[string]diskprobe.Identity{}}
	for path, e := range scan.Entries {
		if e.Err == nil {
			s.Found[path] = e.Identity
		}
	}
	return s
}

// recognize updates the records whose volume f.Entry is taken for; see [lifecycle.Survey.Recognize]. live are the PVs at
// f.Path. The record of a PV at another path belongs to that path's worker.
func (r *Reconciler) recognize(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, live []*v1.PersistentVolume) error {
	candidates := r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool {
		isHere := rec.Path == f.Path || rec.PV == "" && rec.Identity.InPlace(f.Entry.Identity)
		return isHere && rec.Identity.MayBe(f.Entry.Identity)
	})
	for _, rec := range candidates {
		var pv *v1.PersistentVolume
		if i := slices.IndexFunc(live, rec.Describes); i >= 0 {
			pv = live[i]
		}
		if next, ok := r.survey(scan).Recognize(rec, pv, f.Path, f.Entry.Identity); ok {
			if _, err := r.save(ctx, rec, next); err != nil {
				return err
			}
		}
	}
	return nil
}

// unaccounted returns [lifecycle.Sharing.Unaccounted].
func (r *Reconciler) unaccounted(scan *volumecache.Scan, f lifecycle.Facts) string {
	if f.Entry.Err != nil {
		return ""
	}
	// Few volumes can be confused with another, and the others need no survey.
	mayBeHere := func(rec *lifecycle.Record) bool {
		return rec.HasClaimData() && rec.ID != f.Record.ID && rec.Identity.MayBeOn(f.Entry.Identity)
	}
	if len(r.cfg.Ledger.Select(mayBeHere)) == 0 {
		return ""
	}
	return r.survey(scan).Unaccounted(f)
}
