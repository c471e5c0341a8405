package claimdata

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A poolEntry is a directory volume as it is found on disk.
type poolEntry struct {
	*dirpool.Volume
	poolVolume
	// deleted indicates that it is in the trash.
	deleted bool
}

func (e poolEntry) path() string {
	if e.deleted {
		return e.pool.DeletedPath(e.name)
	}
	return e.pool.Path(e.name)
}

// allEntries is entries for all pools that respond.
func (g *Gate) allEntries(ctx context.Context) ([]poolEntry, error) {
	pools, errProbe := g.respondingPools(ctx)
	entries, errRead := g.entries(pools)
	return entries, errors.Join(errProbe, errRead)
}

// entries returns the volumes in the given pools, skipping pools that are not the node's own. With
// an error, the volumes of some pools are missing.
func (g *Gate) entries(pools []dirpool.Pool) ([]poolEntry, error) {
	var entries []poolEntry
	var errs []error
	for _, pool := range pools {
		if errors.Is(g.cfg.Owner.Check(pool), dirpool.ErrHeld) {
			continue
		}
		contents, err := pool.Read()
		errs = append(errs, err)
		for _, name := range slices.Sorted(maps.Keys(contents.Volumes)) {
			entries = append(entries, poolEntry{Volume: contents.Volumes[name], poolVolume: poolVolume{pool, name}})
		}
		for _, name := range slices.Sorted(maps.Keys(contents.Deleted)) {
			entries = append(entries, poolEntry{Volume: contents.Deleted[name], poolVolume: poolVolume{pool, name}, deleted: true})
		}
	}
	return entries, errors.Join(errs...)
}

// Unbound returns the data in the node's pools that no PersistentVolume names, such as a directory
// that is retained for a pending claim, or one in the trash.
func (g *Gate) Unbound(ctx context.Context, objects Objects) (omitted []Omission) {
	hasClaim := map[string]bool{} // by the name of the PersistentVolume
	for _, pv := range objects.Volumes {
		hasClaim[pv.Name] = pv.Spec.ClaimRef != nil
	}
	var inTrash []string
	entries, err := g.allEntries(ctx)
	for _, e := range entries {
		var reason string
		switch {
		case e.Empty:
			continue
		case e.deleted:
			inTrash = append(inTrash, cmp.Or(e.Claim, e.name))
			continue
		case hasClaim[dirpool.VolumeName(e.name)]:
			continue
		case e.Ephemeral && !e.Released: // the provisioner is about to erase it
			continue
		case e.Claim == "":
			reason = "no claim is bound to it"
		default:
			reason = fmt.Sprintf("it contains data of claim %s, but no claim is bound to it", e.Claim)
		}
		omitted = append(omitted, Omission{Path: e.path(), Reason: reason})
	}
	if len(inTrash) > 0 {
		slices.Sort(inTrash)
		omitted = append(omitted, Omission{Reason: "the trash, which has former data of " + strings.Join(slices.Compact(inTrash), ", ")})
	}
	if err != nil {
		omitted = append(omitted, Omission{Reason: fmt.Sprintf("any data without a bound claim in a pool that cannot be read: %v", err)})
	}
	return omitted
}

// HasIntactCopy reports whether a pool keeps the data of a backup's volume, and that data is readable.
// The trash does not count, because it is erased within days. Nor does an image file that is not mounted,
// because its content is unknown.
func (g *Gate) HasIntactCopy(ctx context.Context, v *Volume) bool {
	if v.Kind != Directory {
		return false
	}
	entries, _ := g.allEntries(ctx) // an unreadable pool has no intact copy
	return slices.ContainsFunc(entries, func(e poolEntry) bool {
		isIntact := e.Err == nil && !e.deleted && !e.Detached && !e.Empty
		return isIntact && dirpool.VolumeName(e.name) == dirpool.VolumeName(v.dirName())
	})
}

// A succession describes the directories that a claim has got since a backup, under other names than
// the backup's. A claim that is created again has a new PersistentVolume, and so a new directory name.
type succession struct {
	// hasData indicates that one of the directories contains data.
	hasData bool
	// obstacle is the reason why the claim of the backup cannot have that data, or nil.
	obstacle error
	// successor is the directory that is to be renamed to the name in the backup, or nil.
	successor *poolEntry
}

// succession finds the present directory of the claim of a backup's Directory. It changes nothing.
func (s *Session) succession(v *Volume, entries []poolEntry) (succession, error) {
	var filled, empty []poolEntry
	nameIsTaken := false
	for _, e := range entries {
		if e.deleted {
			continue
		}
		belongsToClaim := e.Claim == v.Claim && !e.Released && !e.Ephemeral
		switch {
		case e.name == v.dirName() && belongsToClaim && !e.Kept: // the claim still uses the backup's directory
			return succession{}, nil
		case e.name == v.dirName():
			nameIsTaken = true
		case belongsToClaim:
			isEmpty, err := s.isEmpty(e)
			if err != nil {
				return succession{}, err
			}
			if isEmpty {
				empty = append(empty, e)
			} else {
				filled = append(filled, e)
			}
		}
	}

	found := succession{hasData: len(filled) > 0}
	switch {
	case len(filled) > 1:
		found.obstacle = fmt.Errorf("both %s and %s contain data of it", filled[0].path(), filled[1].path())
	case found.hasData && !s.isReachableIn(v, filled[0].pool):
		found.obstacle = fmt.Errorf("its data is in %s, and the backup has it in another pool", filled[0].path())
	case found.hasData:
		found.successor = &filled[0]
	case len(empty) > 0 && !nameIsTaken && s.isReachableIn(v, empty[0].pool):
		// The empty directory is renamed too, because the claim would otherwise have two directories.
		found.successor = &empty[0]
	}
	return found, nil
}

func (s *Session) isEmpty(e poolEntry) (bool, error) {
	dir, err := s.attach(e.pool, e.name)
	if errors.Is(err, dirpool.ErrDamaged) {
		return false, nil // a repair may recover some data
	}
	if err != nil {
		return false, err
	}
	return treetar.IsEmpty(s.dataTree(dir))
}

// isReachableIn reports whether the provisioner would find the directory of v in pool. It searches all
// pools only for a PersistentVolume whose path is in none.
func (g *Gate) isReachableIn(v *Volume, pool dirpool.Pool) bool {
	named, _ := dirpool.At(v.Path)
	return pool == named || !g.IsPool(string(named))
}

// rename gives the claim's present directory the name and record that the backup's PersistentVolume
// expects. A directory that already has that name is retained under another name. No pod may run.
func (s *Session) rename(v *Volume, successor *poolEntry) error {
	if err := s.setAside(v); err != nil {
		return err
	}
	if err := successor.pool.Detach(successor.name); err != nil {
		return err
	}
	record := withStorage(*v.Record, successor.Record)
	return successor.pool.Transfer(successor.name, v.dirName(), record)
}

// withStorage returns saved, a record from a backup, with the size, the limit and the protection of
// present, the record on disk.
func withStorage(saved, present dirpool.Record) dirpool.Record {
	saved.Bytes = present.Bytes
	saved.Limit = present.Limit
	saved.Project = present.Project
	return withProtection(saved, present)
}

// withProtection returns saved, a record from a backup, with the marks Retain and Exported that
// the volume has gained since.
func withProtection(saved, present dirpool.Record) dirpool.Record {
	saved.Retain = saved.Retain || present.Retain
	saved.Exported = saved.Exported || present.Exported
	return saved
}

// setAside renames the directory that has the name of v, if there is one.
func (s *Session) setAside(v *Volume) error {
	pool := s.poolOf(v)
	if !pool.Has(v.dirName()) {
		return nil
	}
	record, err := pool.Record(v.dirName())
	if err != nil {
		return err
	}

	record.Released = record.Released || record.Claim == v.Claim
	name := fmt.Sprintf("%s-replaced-%d", dirpool.VolumeName(v.dirName()), time.Now().Unix())
	if err := pool.Detach(v.dirName()); err != nil {
		return err
	}
	if err := pool.Transfer(v.dirName(), name, record); err != nil {
		return err
	}
	s.progress.Step(fmt.Sprintf("%s: its former volume is retained in %s", v.Claim, pool.Path(name)))
	return nil
}
