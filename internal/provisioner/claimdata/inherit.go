package claimdata

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/ondemand"
)

// Succeeding returns the gate of a node that is being restored from a backup. former is the ID of
// the node that wrote the backup, and restored are the objects in the backup's store. The pools
// that have survived the former node count as this node's, and Inherit records that. A pool of
// another node on this host never counts.
func (g *Gate) Succeeding(former string, restored Objects) *Gate {
	cfg := g.cfg
	cfg.Owner.Predecessors = nil
	for _, pool := range g.pools() {
		owner := pool.Owner()
		_, isOtherLocalNode := cfg.OtherNodes[owner]
		if isOtherLocalNode || owner == "" || owner == cfg.Owner.ID {
			continue
		}
		// The former node may itself have been restored, so that the pool's marker and the backup have
		// different IDs.
		if owner == former || hasVolumeOf(pool, restored) {
			cfg.Owner.Predecessors = append(cfg.Owner.Predecessors, owner)
		}
	}
	return New(cfg)
}

// hasVolumeOf reports whether a pool has the directory of any PersistentVolume in objects.
func hasVolumeOf(pool dirpool.Pool, objects Objects) bool {
	return slices.ContainsFunc(objects.Volumes, func(pv *corev1.PersistentVolume) bool {
		if !onHost(pv) {
			return false
		}
		named, name := dirpool.At(localpv.Path(pv))
		return named == pool && dirpool.ValidName(name) && pool.Has(name)
	})
}

// Inherited returns the pools that Inherit takes over.
func (g *Gate) Inherited() (dirs []string) {
	for _, pool := range g.pools() {
		if slices.Contains(g.cfg.Owner.Predecessors, pool.Owner()) && g.cfg.Owner.Check(pool) == nil {
			dirs = append(dirs, string(pool))
		}
	}
	return dirs
}

// Inherit takes over the pools of the node that this one succeeds.
func (g *Gate) Inherit() error {
	for _, dir := range g.Inherited() {
		if err := g.cfg.Owner.Register(dirpool.Pool(dir)); err != nil {
			return err
		}
	}
	return nil
}

// UpdateRestored edits a PersistentVolume from the backup of the node with the ID former, and
// reports whether it has changed the object. A Retain policy or an export that is newer than the
// backup remains in effect. present are the objects of the store that is replaced, if that store
// can be read.
func (g *Gate) UpdateRestored(pv *corev1.PersistentVolume, former string, present Objects) (changed bool) {
	record := g.recordOfPV(pv)
	retain := record.Retain
	exported := record.Exported
	for _, newer := range present.Volumes {
		if newer.UID == pv.UID {
			retain = retain || newer.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
			exported = exported || metav1.HasAnnotation(newer.ObjectMeta, AnnExported)
		}
	}

	if exported && !metav1.HasAnnotation(pv.ObjectMeta, AnnExported) {
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, AnnExported, "true")
		retain = true
		changed = true
	}
	if retain && pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		changed = true
	}

	id := g.cfg.Owner.ID
	switch {
	case g.cfg.ConfineDir != "" && ondemand.Adopted(pv):
		// A confined node is a copy. It gets a directory of its own in place of the adopted directory, so
		// its provisioner must not hold the volume as another node's.
		ondemand.Disown(pv)
		changed = true
	case g.cfg.ConfineDir == "" && id != former && pv.Annotations[localpv.AnnNodeID] == former:
		metav1.SetMetaDataAnnotation(&pv.ObjectMeta, localpv.AnnNodeID, id)
		changed = true
	}
	return changed
}
