package reconciler

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// A conflict is another user of a volume's storage. For example, if the entry ssd1 links to /dev/sdb and a claim has
// /dev/sdb1 through a PV that was created by hand, a wipe of ssd1 would destroy the data of that claim.
//
// This file finds the conflicts, and package lifecycle decides what each of them forbids. Two paths can lead to the same
// storage, so storage is compared by device and position within a filesystem.

// conflicts returns the other users of the storage at f.Path, sorted by path. One user may be listed several times.
// With an error the result may be incomplete, because a path could not be resolved.
func (r *Reconciler) conflicts(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) ([]lifecycle.Conflict, error) {
	if f.Entry.Err != nil {
		return nil, nil // There is no storage to compare with.
	}

	s := conflictSearch{r: r, scan: scan, path: f.Path, entry: &f.Entry, pv: f.PV}
	aliases := s.aliases()
	s.addPVsOfVolume()
	s.addAliases(aliases)
	s.addPVsOutsideScan(ctx)
	s.addPools(ctx)
	s.addRecords(aliases)

	slices.SortStableFunc(s.found, func(a, b lifecycle.Conflict) int { return cmp.Compare(a.Path, b.Path) })
	return s.found, s.err
}

// A conflictSearch collects the conflicts of one volume.
type conflictSearch struct {
	r    *Reconciler
	scan *volumecache.Scan

	// These describe the volume.
	path  string
	entry *diskprobe.Entry
	pv    *v1.PersistentVolume // nil if it has none

	found []lifecycle.Conflict
	err   error // of the first path that could not be resolved
}

// addPV adds a PV as a conflict, unless it is the volume's own.
func (s *conflictSearch) addPV(path string, pv *v1.PersistentVolume) {
	if s.pv == nil || pv.UID != s.pv.UID {
		s.found = append(s.found, lifecycle.Conflict{Path: path, PV: pv})
	}
}

func (s *conflictSearch) addPVsAt(path string) {
	live, _ := s.r.cfg.Cache.PVsAt(path)
	for _, pv := range live {
		s.addPV(path, pv)
	}
}

// addPVsOfVolume adds the PVs at the volume's path, and those at each path for which a PV names the volume's identity.
func (s *conflictSearch) addPVsOfVolume() {
	s.addPVsAt(s.path)
	for _, pv := range s.r.cfg.Cache.PVsWith(s.entry.Identity) {
		s.addPVsAt(localpv.Path(pv))
	}
}

// aliases returns the other entries of the scan that overlap the volume, by path. A second link to the same disk is an
// alias, and so is a link to one of its partitions.
func (s *conflictSearch) aliases() map[string]*diskprobe.Entry {
	aliases := map[string]*diskprobe.Entry{}
	for path, other := range s.scan.Entries {
		if path != s.path && overlap(s.entry, &other.Entry) {
			aliases[path] = &other.Entry
		}
	}
	return aliases
}

// addAliases adds the PVs of the aliases. An alias without a PV is normally no conflict, or neither entry would ever be
// offered. But a volume is not offered while it is unknown whether an alias is the same disk.
func (s *conflictSearch) addAliases(aliases map[string]*diskprobe.Entry) {
	for path, alias := range aliases {
		s.addPVsAt(path)
		if s.pv == nil && s.entry.Ambiguous(*alias) {
			s.found = append(s.found, lifecycle.Conflict{Path: path, Ambiguous: true})
		}
	}
}

// addPVsOutsideScan adds the PVs that reach the storage through a path that is no usable entry, such as a hostPath PV
// for a directory on the volume.
func (s *conflictSearch) addPVsOutsideScan(ctx context.Context) {
	for _, pv := range s.r.cfg.Cache.PVsOutside(s.scan) {
		path := localpv.Path(pv)
		// If the scan has such a path, then with an error. For a discovered PV, that means that its disk has vanished.
		hasVanished := s.scan.Entries[path] != nil && localpv.Discovered(pv)
		if path == s.path || hasVanished {
			continue
		}

		switch target := s.r.resolve(ctx, s.scan, path); {
		case overlap(s.entry, target):
			s.addPV(path, pv)
		case unresolved(target) && s.err == nil:
			s.err = fmt.Errorf("PersistentVolume %s may share its storage: %w", pv.Name, target.Err)
		}
	}
}

// addPools adds the pools of directory volumes that are on the storage.
func (s *conflictSearch) addPools(ctx context.Context) {
	for _, pool := range s.scan.Settings.DirectoryClassMap {
		switch target := s.r.resolve(ctx, s.scan, pool.HostDir); {
		case overlap(s.entry, target):
			s.found = append(s.found, lifecycle.Conflict{Path: pool.HostDir, Pool: true})
		case unresolved(target) && s.err == nil:
			s.err = fmt.Errorf("the directory volumes in %q may share its storage: %w", pool.HostDir, target.Err)
		}
	}
}

// addRecords adds the users that only the ledger shows:
//
//   - a PV that is being created, and is not in the cache yet
//   - a PV of upstream's, which names no identity, after its entry was renamed
//   - a volume whose old PV is deleted, and whose next PV does not exist yet
//
// The PVs at the path of such a record are conflicts. For a volume without a PV, the record itself is a conflict too.
func (s *conflictSearch) addRecords(aliases map[string]*diskprobe.Entry) {
	usesStorage := func(rec *lifecycle.Record) bool {
		if alias := aliases[rec.Path]; alias != nil && isVolume(rec, alias) {
			// A clean alias has no data to protect. It counts only if it is this same volume under another name.
			return rec.Phase != lifecycle.PhaseClean || isVolume(rec, s.entry)
		}
		return s.hasPVElsewhere(rec)
	}

	for _, rec := range s.r.cfg.Ledger.Select(usesStorage) {
		s.addPVsAt(rec.Path)
		if s.pv == nil && !s.isSpareRecord(&rec) {
			s.found = append(s.found, lifecycle.Conflict{Path: rec.Path})
		}
	}
}

// hasPVElsewhere reports whether rec says that the volume has a PV at another path. For a volume without a PV, a
// likeness is enough, because offering a claim's disk a second time would be worse than withholding a new disk.
func (s *conflictSearch) hasPVElsewhere(rec *lifecycle.Record) bool {
	if rec.Path == s.path || rec.PV == "" {
		return false
	}
	return isVolume(rec, s.entry) || (s.pv == nil && hasMovedTo(s.scan, rec, s.entry))
}

// isSpareRecord reports whether rec is only a further record of this volume: it has no PV, and the record that
// decides about the volume is at the volume's own path.
func (s *conflictSearch) isSpareRecord(rec *lifecycle.Record) bool {
	return rec.PV == "" && isVolume(rec, s.entry) && s.r.detachedRecord(*s.entry).Path == s.path
}

// hasMovedTo reports whether entry resembles the volume of rec, while the entry at the recorded path does not.
func hasMovedTo(scan *volumecache.Scan, rec *lifecycle.Record, entry *diskprobe.Entry) bool {
	atRecordedPath := scan.Entries[rec.Path]
	resembles := func(id diskprobe.Identity) bool { return rec.Identity.Resembles(id) || rec.Identity.InPlace(id) }
	return resembles(entry.Identity) && (atRecordedPath == nil || !resembles(atRecordedPath.Identity))
}
