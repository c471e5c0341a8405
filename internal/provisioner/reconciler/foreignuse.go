package reconciler

import (
	"cmp"
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A claim can write to a volume without going through the volume's own PV. For example, you create a PV for /dev/sdb by
// hand while the entry ssd1 links to the same disk, and a claim binds to your PV. While that PV exists, it is a
// conflict, which protects the data. Once it is deleted, nothing in the API shows that ssd1 has a claim's data.
//
// This file records such a use in the ledger while the evidence exists, so that the volume is held afterwards. A foreign
// PV is a PV that this provisioner does not own.

// foreignClaim reports whether pv is foreign, and has or had a claim.
func (r *Reconciler) foreignClaim(pv *v1.PersistentVolume) bool {
	return pv != nil && localpv.ClaimUID(pv) != "" && !r.owns(pv)
}

// syncOverlapping handles the foreign PVs at path, including deleted ones. It queues the entries that share their
// storage and, if one of the PVs had a claim, marks those entries as used.
func (r *Reconciler) syncOverlapping(ctx context.Context, scan *volumecache.Scan, path string, pvs []*v1.PersistentVolume) error {
	isForeign := func(pv *v1.PersistentVolume) bool { return !r.owns(pv) }
	if len(scan.Entries) == 0 || !slices.ContainsFunc(pvs, isForeign) {
		return nil
	}

	atPath := scan.Entries[path]
	hadClaim := func() bool { return slices.ContainsFunc(pvs, r.foreignClaim) }
	target := r.locatePath(ctx, scan, path)
	if unresolved(target) && atPath == nil && hadClaim() {
		return target.Err // The caller must not forget a deleted PV before the use by its claim is recorded.
	}

	for otherPath, other := range scan.Entries {
		if !overlap(target, &other.Entry) {
			continue
		}
		if hadClaim() {
			f := lifecycle.Facts{Path: otherPath, Entry: other.Entry, Class: scan.Settings.StorageClassMap[other.Class]}
			if err := r.recordUse(f, true); err != nil {
				return err
			}
		}
		// If path is itself a usable entry, the other entry is polled and need not be queued. Two such
		// entries would otherwise queue each other forever.
		if atPath == nil || atPath.Err != nil {
			r.cfg.Cache.Touch(otherPath)
		}
	}
	return nil
}

// recordForeignClaim marks the volume as used if one of its conflicts is a foreign PV with a claim.
func (r *Reconciler) recordForeignClaim(ctx context.Context, f lifecycle.Facts) (recorded bool, _ error) {
	if !slices.ContainsFunc(f.Conflicts, func(c lifecycle.Conflict) bool { return r.foreignClaim(c.PV) }) {
		return false, nil
	}
	if err := r.revokeWipe(ctx, f); err != nil {
		return false, err
	}
	return true, r.recordUse(f, true)
}

// revokeWipe retains the data of a volume whose own PV is gone, and whose wipe is due. A foreign PV that appears at
// that time was created to rescue the data.
func (r *Reconciler) revokeWipe(ctx context.Context, f lifecycle.Facts) error {
	for _, rec := range r.recordsAt(f.Path) {
		if rec.PV == "" && rec.Phase == lifecycle.PhaseWiping && isVolume(&rec, &f.Entry) {
			used := rec
			used.Phase = lifecycle.PhaseUsed
			used.Retain = true
			if _, err := r.save(ctx, rec, used); err != nil {
				return err
			}
		}
	}
	return nil
}

// recordExposure marks the volume at the path of a claimed PV as used, if it is not that PV's own. For example, two
// links have changed places, and the claim's pod may have written to the wrong disk.
func (r *Reconciler) recordExposure(ctx context.Context, f lifecycle.Facts) error {
	if f.PV == nil || !lifecycle.Exposed(f) {
		return nil
	}
	isUnused := f.CheckErr == nil && len(f.Usage.Hazards) == 0
	if isUnused && f.Entry.Kind == diskprobe.Filesystem && len(r.recordsOf(f.Entry)) == 0 {
		if found, err := r.cfg.Inventory.Recheck(ctx, f.Entry); err == nil && found.Empty {
			// Record the attributes of the replacement's root directory, before a pod changes them.
			f.Findings = &found
		}
	}
	return r.recordUse(f, f.Record.Retain)
}

// recordUse records that f.Entry may contain a claim's data. It adds a record, because another
// worker may be writing the volume's existing record. retain is set if the data is to be retained.
func (r *Reconciler) recordUse(f lifecycle.Facts, retain bool) error {
	known := r.recordsOf(f.Entry)
	used := lifecycle.Record{
		Phase:    lifecycle.PhaseUsed,
		Identity: f.Entry.Identity,
		Path:     f.Path,
		Class:    f.Class,
		Retain:   retain || len(known) == 0, // an unknown volume may contain other data, which must not be destroyed
	}
	if f.Findings != nil && len(known) == 0 {
		used.Root = f.Findings.Root
	}

	for _, rec := range known {
		isProtectiveEnough := rec.Retain || !retain
		if rec.PV == "" && rec.Phase == lifecycle.PhaseUsed && isProtectiveEnough {
			return nil
		}
		used.Root = cmp.Or(used.Root, rec.Root)
	}

	if _, err := r.cfg.Ledger.Save(used); err != nil {
		return err
	}
	for _, rec := range known {
		r.cfg.Cache.Touch(rec.Path)
	}
	return nil
}
