package reconciler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// conflicts returns the other users of the storage at f.Path. Storage is compared by device and
// position within a filesystem, never by path. With an error the result may be incomplete.
func (r *Reconciler) conflicts(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) (conflicts []lifecycle.Conflict, err error) {
	if f.Entry.Err != nil {
		return nil, nil
	}
	add := func(path string, pvs ...*v1.PersistentVolume) {
		for _, pv := range pvs {
			if f.PV == nil || pv.UID != f.PV.UID {
				conflicts = append(conflicts, lifecycle.Conflict{Path: path, PV: pv})
			}
		}
	}
	addPath := func(path string) {
		live, _ := r.cfg.Cache.PVsAt(path)
		add(path, live...)
	}
	addPath(f.Path)
	for _, pv := range r.cfg.Cache.PVsWith(f.Entry.Identity) {
		addPath(localpv.Path(pv))
	}

	// An alias is another entry of the scan whose storage overlaps this entry's.
	aliases := map[string]*volumecache.Entry{}
	for path, other := range scan.Entries {
		if path != f.Path && overlap(&f.Entry, &other.Entry) {
			aliases[path] = other
			addPath(path)
			if f.PV == nil && f.Entry.Ambiguous(other.Entry) {
				conflicts = append(conflicts, lifecycle.Conflict{Path: path, Ambiguous: true})
			}
		}
	}

	for _, pv := range r.cfg.Cache.PVsOutside(scan) {
		path := localpv.Path(pv)
		// A discovered PV whose entry is in the scan, with an error, has vanished.
		hasVanished := scan.Entries[path] != nil && localpv.Discovered(pv)
		if path == f.Path || hasVanished {
			continue
		}
		if target := r.resolve(ctx, scan, path); overlap(&f.Entry, target) {
			add(path, pv)
		} else if err == nil && unresolved(target) {
			err = fmt.Errorf("PersistentVolume %s may share its storage: %w", pv.Name, target.Err)
		}
	}

	for _, pool := range scan.Settings.DirectoryClassMap {
		if target := r.resolve(ctx, scan, pool.HostDir); overlap(&f.Entry, target) {
			conflicts = append(conflicts, lifecycle.Conflict{Path: pool.HostDir, Pool: true})
		} else if err == nil && unresolved(target) {
			err = fmt.Errorf("the directory volumes in %q may share its storage: %w", pool.HostDir, target.Err)
		}
	}

	// The records reveal three more cases: a PV that is being created, a PV of upstream's whose entry
	// was renamed, and a volume whose old PV is deleted and whose next PV does not exist yet.
	mayConflict := func(rec *lifecycle.Record) bool {
		if alias := aliases[rec.Path]; alias != nil && isVolume(rec, &alias.Entry) {
			return rec.Phase != lifecycle.PhaseClean || isVolume(rec, &f.Entry)
		}
		return rec.Path != f.Path && rec.PV != "" && (isVolume(rec, &f.Entry) || f.PV == nil && hasMovedTo(scan, rec, &f.Entry))
	}
	for _, rec := range r.cfg.Ledger.Select(mayConflict) {
		addPath(rec.Path)
		if f.PV != nil {
			continue
		}
		// A further record of this same volume, without a PV, is no conflict if the volume's decisive
		// record is at this path.
		isOwnRecord := rec.PV == "" && r.detachedRecord(f.Entry).Path == f.Path && isVolume(&rec, &f.Entry)
		if !isOwnRecord {
			conflicts = append(conflicts, lifecycle.Conflict{Path: rec.Path})
		}
	}
	slices.SortStableFunc(conflicts, func(a, b lifecycle.Conflict) int { return cmp.Compare(a.Path, b.Path) })
	return conflicts, err
}

// unresolved reports whether a located path may lead to storage that could not be identified, as
// opposed to leading nowhere.
func unresolved(target *diskprobe.Entry) bool {
	nowhere := []error{fs.ErrNotExist, syscall.ENOTDIR, syscall.ELOOP, syscall.ENAMETOOLONG}
	return target.Err != nil && !slices.ContainsFunc(nowhere, func(err error) bool { return errors.Is(target.Err, err) })
}

// resolvedPaths caches where host paths lead, for the duration of one scan.
type resolvedPaths struct {
	mu      sync.Mutex // guards the fields below
	scan    *volumecache.Scan
	targets map[string]func() *diskprobe.Entry
}

// resolve returns the storage behind a host path that is not a usable discovery entry.
func (r *Reconciler) resolve(ctx context.Context, scan *volumecache.Scan, path string) *diskprobe.Entry {
	c := &r.resolved
	c.mu.Lock()
	if c.scan != scan {
		c.scan = scan
		c.targets = map[string]func() *diskprobe.Entry{}
	}

	target := c.targets[path]
	if target == nil {
		// Other workers share the result, so it must not depend on this one's deadline.
		target = sync.OnceValue(func() *diskprobe.Entry { return r.locatePath(context.WithoutCancel(ctx), scan, path) })
		c.targets[path] = target
	}

	c.mu.Unlock()
	entry := target()
	if unresolved(entry) {
		// An unresolved path delays wipes, so the result is not cached.
		c.mu.Lock()
		delete(c.targets, path)
		c.mu.Unlock()
	}
	return entry
}

// locatePath translates a host path through the configured directories, and resolves it.
func (r *Reconciler) locatePath(ctx context.Context, scan *volumecache.Scan, path string) *diskprobe.Entry {
	local := path
	longest := 0
	translate := func(hostDir, mountDir string) {
		hostDir = filepath.Clean(hostDir)
		if rest, ok := fspath.Rel(path, hostDir); ok && len(hostDir) > longest {
			local = filepath.Join(mountDir, rest)
			longest = len(hostDir)
		}
	}
	for _, class := range scan.Settings.StorageClassMap {
		translate(class.HostDir, class.MountDir)
	}
	for _, pool := range scan.Settings.DirectoryClassMap {
		translate(pool.HostDir, cmp.Or(pool.MountDir, pool.HostDir))
	}
	onHost := local == path // A path that was not translated is resolved in the host's mount namespace.
	return new(r.cfg.Inventory.Locate(ctx, local, onHost))
}

// foreignClaim reports whether pv has or had a claim and belongs to another creator.
func (r *Reconciler) foreignClaim(pv *v1.PersistentVolume) bool {
	return pv != nil && localpv.ClaimUID(pv) != "" && !r.owns(pv)
}

// syncOverlapping handles the PVs of other creators at path, including deleted ones. It queues the
// entries that share their storage and, if one had a claim, marks those entries as used.
func (r *Reconciler) syncOverlapping(ctx context.Context, scan *volumecache.Scan, path string, pvs []*v1.PersistentVolume) error {
	isForeign := func(pv *v1.PersistentVolume) bool { return !r.owns(pv) }
	if len(scan.Entries) == 0 || !slices.ContainsFunc(pvs, isForeign) {
		return nil
	}
	target := r.locatePath(ctx, scan, path)
	if unresolved(target) && scan.Entries[path] == nil && slices.ContainsFunc(pvs, r.foreignClaim) {
		return target.Err // a deleted PV must not be forgotten before its claim's use is recorded
	}

	for other, e := range scan.Entries {
		if !overlap(target, &e.Entry) {
			continue
		}
		if slices.ContainsFunc(pvs, r.foreignClaim) {
			f := lifecycle.Facts{Path: other, Entry: e.Entry, Class: scan.Settings.StorageClassMap[e.Class]}
			if err := r.recordUse(f, true); err != nil {
				return err
			}
		}
		// If path is itself a usable entry, the other entry is polled and need not be queued. Two such
		// entries would otherwise queue each other forever.
		if e := scan.Entries[path]; e == nil || e.Err != nil {
			r.cfg.Cache.Touch(other)
		}
	}
	return nil
}

// recordForeignClaim marks the volume as used if a claim has it through another creator's PV.
// When that PV is deleted, the data must be neither wiped nor offered.
func (r *Reconciler) recordForeignClaim(ctx context.Context, f lifecycle.Facts) (recorded bool, _ error) {
	if !slices.ContainsFunc(f.Conflicts, func(c lifecycle.Conflict) bool { return r.foreignClaim(c.PV) }) {
		return false, nil
	}
	for _, rec := range r.recordsAt(f.Path) {
		// A PV that appears while the wipe is due was created to rescue the data, so the wipe is revoked.
		if rec.PV == "" && rec.Phase == lifecycle.PhaseWiping && isVolume(&rec, &f.Entry) {
			used := rec
			used.Phase = lifecycle.PhaseUsed
			used.Retain = true
			if _, err := r.save(ctx, rec, used); err != nil {
				return false, err
			}
		}
	}
	return true, r.recordUse(f, true)
}

// recordExposure marks the volume at the path of a claimed PV as used, if it is not that PV's own.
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

// hasMovedTo reports whether entry resembles the volume of rec, while the entry at the recorded path does not.
func hasMovedTo(scan *volumecache.Scan, rec *lifecycle.Record, entry *diskprobe.Entry) bool {
	atRecordedPath := scan.Entries[rec.Path]
	resembles := func(id diskprobe.Identity) bool { return rec.Identity.Resembles(id) || rec.Identity.InPlace(id) }
	return resembles(entry.Identity) && (atRecordedPath == nil || !resembles(atRecordedPath.Identity))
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
