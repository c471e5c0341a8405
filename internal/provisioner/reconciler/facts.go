package reconciler

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// findClass returns facts with only the path and the class that covers it, or false if no class does.
// ClassName is left empty for a class that exists only in a record.
func (r *Reconciler) findClass(scan *volumecache.Scan, path string) (lifecycle.Facts, bool) {
	classes := scan.Settings.StorageClassMap
	if e := scan.Entries[path]; e != nil {
		return lifecycle.Facts{Path: path, ClassName: e.Class, Class: classes[e.Class]}, true
	}
	live, _ := r.cfg.Cache.PVsAt(path)
	for _, name := range scan.Settings.ClassNames() {
		hasPV := slices.ContainsFunc(live, func(pv *v1.PersistentVolume) bool { return pv.Spec.StorageClassName == name })
		if _, ok := classes[name].MountPath(path); ok && (hasPV || classes[name].Matches(filepath.Base(path))) {
			return lifecycle.Facts{Path: path, ClassName: name, Class: classes[name]}, true
		}
	}

	for _, rec := range r.recordsAt(path) {
		if _, ok := rec.Class.MountPath(path); ok {
			return lifecycle.Facts{Path: path, Class: rec.Class}, true
		}
	}
	return lifecycle.Facts{}, false
}

// entry returns the volume at f.Path. The scan may be older than the records, so it is used only
// where it agrees with them.
func (r *Reconciler) entry(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) diskprobe.Entry {
	if e := scan.Entries[f.Path]; e != nil {
		disagrees := func(rec lifecycle.Record) bool { return e.Err != nil || rec.Identity != e.Identity }
		if !slices.ContainsFunc(r.recordsAt(f.Path), disagrees) {
			return e.Entry
		}
	}
	mountPath, _ := f.Class.MountPath(f.Path) // findClass has checked the path.
	return r.cfg.Inventory.Inspect(ctx, mountPath)
}

func (r *Reconciler) recordsAt(path string) []lifecycle.Record {
	return r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return rec.Path == path })
}

// owns reports whether pv belongs to this provisioner, by annotation or, after the node was renamed,
// by record.
func (r *Reconciler) owns(pv *v1.PersistentVolume) bool {
	return localpv.Owned(pv, r.cfg.Cache.Node()) || r.recordOf(pv).ID != ""
}

func (r *Reconciler) owned(pvs []*v1.PersistentVolume) []*v1.PersistentVolume {
	return slices.DeleteFunc(slices.Clone(pvs), func(pv *v1.PersistentVolume) bool { return !r.owns(pv) })
}

// recordsOf returns the records of the volume that entry leads to, at whatever path.
func (r *Reconciler) recordsOf(entry diskprobe.Entry) []lifecycle.Record {
	return r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return isVolume(rec, &entry) })
}

// recordOf returns the record of pv, or a zero record.
func (r *Reconciler) recordOf(pv *v1.PersistentVolume) lifecycle.Record {
	return dirtiest(r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return rec.PV == pv.Name && rec.Describes(pv) }))
}

// detachedRecord returns the record of entry that has no PV, or a zero one.
func (r *Reconciler) detachedRecord(entry diskprobe.Entry) lifecycle.Record {
	return dirtiest(r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return rec.PV == "" && isVolume(rec, &entry) }))
}

// isVolume reports whether entry is provably the volume that rec describes.
func isVolume(rec *lifecycle.Record, entry *diskprobe.Entry) bool {
	return entry.Err == nil && rec.Identity.Compare(entry.Identity) == diskprobe.Same
}

// mayBeVolume reports whether entry, at path, is indistinguishable from rec's volume.
func mayBeVolume(rec *lifecycle.Record, path string, entry *diskprobe.Entry) bool {
	if rec.Identity.Kind == "" {
		return rec.Path == path
	}
	isSimilar := rec.Path == path || rec.Identity.Size == entry.Size
	return isSimilar && rec.Identity.Compare(entry.Identity) == diskprobe.Unknown
}

// dirtiest returns the record that requires the most caution, or a zero record. A disk has several
// records if it had several PVs when the provisioner first saw it, or if the claim of another PV may
// have accessed it ([lifecycle.Exposed]).
func dirtiest(records []lifecycle.Record) (worst lifecycle.Record) {
	order := []lifecycle.Phase{lifecycle.PhaseClean, lifecycle.PhaseOffered, lifecycle.PhaseWiped, lifecycle.PhaseUnsure, lifecycle.PhaseUsed, lifecycle.PhaseWiping}
	for _, rec := range records {
		if rec.Phase == lifecycle.PhaseUsed && rec.Retain {
			return rec
		}
		if slices.Index(order, rec.Phase) > slices.Index(order, worst.Phase) || wasCleanLater(rec, worst) {
			worst = rec
		}
	}
	return worst
}

// wasCleanLater reports whether both records are clean, and rec has the later write counter. A disk with
// several PVs is wiped once for each. To the earlier record, the later wipe would look like another user's write.
func wasCleanLater(rec, other lifecycle.Record) bool {
	areClean := rec.Phase == lifecycle.PhaseClean && other.Phase == lifecycle.PhaseClean
	return areClean && rec.Writes.Epoch == other.Writes.Epoch && rec.Writes.Sectors > other.Writes.Sectors
}

// factsWithPV completes f, which has the path, the class and the entry, for a volume with the given PV.
func (r *Reconciler) factsWithPV(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, pv *v1.PersistentVolume) lifecycle.Facts {
	f.PV = pv
	f.Inherited = localpv.Inherited(pv, r.cfg.Cache.Node())
	f.ClassName = pv.Spec.StorageClassName
	f.StorageClass = r.cfg.Cache.StorageClass(f.ClassName)
	f.OldHostname = !r.cfg.Node.Standalone && localpv.ForOldHostname(pv, r.cfg.Cache.Node())
	if localpv.Unbound(pv) && !localpv.Elsewhere(pv, r.cfg.Cache.Node()) {
		f.LabelChanges = localpv.LabelChanges(pv, r.cfg.Cache.Node(), scan.Settings)
	}
	f.Node = r.cfg.Node
	f.History = r.history(pv)
	f.Record = r.recordOf(pv)
	if f.Record.ID == "" {
		f.Record = r.inheritedRecord(f)
	}

	class := scan.Settings.StorageClassMap[f.ClassName]
	if _, ok := class.MountPath(f.Path); ok {
		f.Class = class
	} else {
		f.Retired = true
	}

	f.Conflicts, f.ConflictsErr = r.conflicts(ctx, scan, f)
	if other := r.detachedRecord(f.Entry); other.Phase == lifecycle.PhaseUsed && other.ID != f.Record.ID {
		f.WasExposed = true
		f.SharedRetained = other.Retain
	}
	if localpv.Released(pv) {
		f.Unaccounted = r.unaccounted(scan, f)
	}
	f.JustBound = r.justBound(pv)
	f.PatchDenied = r.patchDenied.Load()
	f.OriginalAttached = r.originalAttached(scan, f)
	f.OriginalPath = originalPath(scan, f)
	r.addUsage(ctx, &f)
	return f
}

// justBoundWindow is less than a pod needs to be started, to finish and to be torn down.
const justBoundWindow = 2 * time.Second

// justBound reports whether pv is being bound, or was bound a moment ago while the reconciler ran.
func (r *Reconciler) justBound(pv *v1.PersistentVolume) bool {
	if pv.Status.Phase != v1.VolumeBound {
		return pv.Status.Phase == v1.VolumeAvailable || pv.Status.Phase == v1.VolumePending
	}
	bound := pv.Status.LastPhaseTransitionTime
	return bound != nil && bound.After(r.created) && time.Since(bound.Time).Abs() < justBoundWindow
}

// addUsage sets f.Usage, which says what uses the volume. The usage at the time of the last scan
// normally suffices. It is read again if a wipe, a withdrawal or the retention of data depends on it.
func (r *Reconciler) addUsage(ctx context.Context, f *lifecycle.Facts) {
	if f.Entry.Err != nil {
		return
	}
	var pv string
	claimed := f.PV != nil && localpv.ClaimUID(f.PV) != ""
	if claimed {
		pv = f.PV.Name
	}
	awaitsFirstPod := claimed && f.Record.Offer != nil
	if f.PV != nil && !localpv.Reclaimable(f.PV) && !awaitsFirstPod {
		f.Usage, f.CheckErr = r.cfg.Inventory.ScannedUsage(ctx, f.Entry, pv)
		if f.CheckErr == nil && (claimed || len(f.Usage.Hazards) == 0) {
			return
		}
	}
	f.Usage, f.CheckErr = r.cfg.Inventory.Usage(ctx, f.Entry, pv)
}

// inheritedRecord returns the volume's history for a PV that another process created, such as
// upstream after a rollback. It returns a zero record for a PV that is annotated with another
// volume's identity.
func (r *Reconciler) inheritedRecord(f lifecycle.Facts) lifecycle.Record {
	if text, ok := f.PV.Annotations[localpv.AnnIdentity]; ok {
		if id, err := diskprobe.ParseIdentity(text); err != nil || id.Compare(f.Entry.Identity) != diskprobe.Same {
			return lifecycle.Record{}
		}
	}
	return r.detachedRecord(f.Entry)
}

// factsWithoutPV completes f for a volume that has no PV of this provisioner.
func (r *Reconciler) factsWithoutPV(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) lifecycle.Facts {
	f.Node = r.cfg.Node
	f.PVName = localpv.Name(f.Entry.Name, r.cfg.Cache.Node().Name, f.ClassName)
	if f.Entry.Err != nil {
		f.Record = dirtiest(r.recordsAt(f.Path))
		return f
	}
	f.StorageClass = r.cfg.Cache.StorageClass(f.ClassName)
	// Read the conflicts before the record. Another worker may be detaching the record from the PV
	// at the volume's old path, and it must appear in one of the two.
	f.Conflicts, f.ConflictsErr = r.conflicts(ctx, scan, f)
	f.Record = r.detachedRecord(f.Entry)
	switch {
	case len(f.Conflicts) > 0 && f.Record.Path != f.Path:
		f.Record = lifecycle.Record{} // it belongs to the other entry
	case f.Record.ID == "":
		isLookalike := func(rec *lifecycle.Record) bool {
			if rec.Phase == lifecycle.PhaseClean || !mayBeVolume(rec, f.Path, &f.Entry) {
				return false
			}
			// If the record's volume is still at its own path, this entry is another volume.
			atRecordedPath := scan.Entries[rec.Path]
			return atRecordedPath == nil || !isVolume(rec, &atRecordedPath.Entry) && !rec.Identity.InPlace(atRecordedPath.Identity)
		}
		f.Lookalike = dirtiest(r.cfg.Ledger.Select(isLookalike)).Path
	case f.Record.Phase == lifecycle.PhaseWiping:
		r.addUsage(ctx, &f)
	}
	f.Unaccounted = r.unaccounted(scan, f)
	return f
}
