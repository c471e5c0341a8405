package claimdata

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/treetar"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

// A poolEntry is a directory volume as it is found on disk.
type poolEntry struct {
	*dirpool.Volume
	pool dirpool.Pool
	name string
}

func (e poolEntry) path() string { return e.pool.Path(e.name) }

// entries returns the volumes in the node's own pools. With an error, those of some pools are missing.
func (n *Node) entries() (entries []poolEntry, err error) {
	for _, pool := range n.pools() {
		if errors.Is(n.Config.PoolNode(n.Instance).Check(pool), dirpool.ErrHeld) {
			continue
		}
		contents, errRead := pool.Read()
		err = errors.Join(err, errRead)
		for _, name := range slices.Sorted(maps.Keys(contents.Volumes)) {
			entries = append(entries, poolEntry{contents.Volumes[name], pool, name})
		}
	}
	return entries, err
}

// Unbound returns a note for each directory with data that List neither returned nor noted, such as
// one that is retained for a pending claim.
func (n *Node) Unbound(listed []*Volume, pvs []*corev1.PersistentVolume) (notes []string) {
	entries, err := n.entries()
	for _, e := range entries {
		isListed := slices.ContainsFunc(listed, func(v *Volume) bool { return v.dirName() == e.name })
		isNoted := slices.ContainsFunc(pvs, func(pv *corev1.PersistentVolume) bool {
			return pv.Name == dirpool.VolumeName(e.name) && pv.Status.Phase == corev1.VolumeReleased
		})
		switch {
		case isListed, isNoted, e.Empty, e.Ephemeral && !e.Released:
		case e.Claim == "":
			notes = append(notes, fmt.Sprintf("the data in %s, which no claim is bound to", e.path()))
		default:
			notes = append(notes, fmt.Sprintf("the data of claim %s in %s, which no claim is bound to", e.Claim, e.path()))
		}
	}
	if err != nil {
		notes = append(notes, fmt.Sprintf("any data without a bound claim in a pool that cannot be read: %v", err))
	}
	return notes
}

// A Succession describes the directories that a claim has got since a backup, under other names than
// the backup's. A claim that is created again has a new PersistentVolume, and so a new directory name.
type Succession struct {
	// HasData indicates that one of them holds data.
	HasData bool
	// Obstacle is the reason why the claim of the backup cannot have that data, or nil.
	Obstacle error

	successor *poolEntry
}

// Renames reports whether TakeOver has anything to do.
func (s Succession) Renames() bool { return s.successor != nil }

// Succession finds the present directory of the claim of a backup's volume. It changes nothing.
func (n *Node) Succession(v *Volume) (s Succession, _ error) {
	if v.Kind != Directory {
		return s, nil
	}
	entries, err := n.entries()
	if err != nil {
		return s, err
	}
	var (
		filled, empty []poolEntry
		exists        bool
	)
	for _, e := range entries {
		owned := e.Claim == v.Claim && !e.Released && !e.Ephemeral
		switch {
		case e.name == v.dirName() && owned && !e.Kept: // the claim still uses the backup's directory
			return s, nil
		case e.name == v.dirName():
			exists = true
		case owned:
			isEmpty, err := n.isEmpty(e)
			if err != nil {
				return s, err
			}
			if isEmpty {
				empty = append(empty, e)
			} else {
				filled = append(filled, e)
			}
		}
	}
	s.HasData = len(filled) > 0
	switch {
	case len(filled) > 1:
		s.Obstacle = fmt.Errorf("both %s and %s hold data of it", filled[0].path(), filled[1].path())
	case s.HasData && !n.reaches(v, filled[0].pool):
		s.Obstacle = fmt.Errorf("its data is in %s, and the backup has it in another pool", filled[0].path())
	case s.HasData:
		s.successor = &filled[0]
	case len(empty) > 0 && !exists && n.reaches(v, empty[0].pool): // or the claim would have two directories
		s.successor = &empty[0]
	}
	return s, nil
}

func (n *Node) isEmpty(e poolEntry) (bool, error) {
	dir, err := n.attach(e.pool, e.name)
	if err != nil {
		return false, err
	}
	return treetar.IsEmpty(dir)
}

// reaches reports whether the provisioner would find the directory of v in pool. It searches all
// pools only for a PersistentVolume whose path is in none.
func (n *Node) reaches(v *Volume, pool dirpool.Pool) bool {
	named, _ := dirpool.At(v.Path)
	return pool == named || !slices.Contains(n.pools(), named)
}

// TakeOver gives the claim's present directory the name and record that the backup's
// PersistentVolume expects. A directory that has that name is retained under another. No pod may run.
func (n *Node) TakeOver(v *Volume, s Succession) error {
	e := s.successor
	if e == nil {
		return nil
	}
	if err := n.setAside(v); err != nil {
		return err
	}
	record := *v.Record
	record.Bytes, record.Limit, record.Project = e.Bytes, e.Limit, e.Project
	return e.pool.Transfer(e.name, v.dirName(), record)
}

// setAside renames the directory that has the name of v, if there is one.
func (n *Node) setAside(v *Volume) error {
	pool, err := n.poolOf(v)
	if errors.Is(err, errMissing) {
		return nil
	}
	if err != nil {
		return err
	}
	record, err := pool.Record(v.dirName())
	if err != nil {
		return err
	}
	record.Released = record.Released || record.Claim == v.Claim
	name := fmt.Sprintf("%s-replaced-%d", dirpool.VolumeName(v.dirName()), time.Now().Unix())
	if err := pool.Transfer(v.dirName(), name, record); err != nil {
		return err
	}
	n.Progress.Step(fmt.Sprintf("%s: its former volume is retained in %s", v.Claim, pool.Path(name)))
	return nil
}
