package ondemand

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

const (
	// annRecover on a new claim names a volume of the same namespace that has lost its
	// PersistentVolume, whose data the claim is to get. recoverNone declines a kept volume.
	annRecover  = "holdfast.dev/recover-volume"
	recoverNone = "none"
	// annAdopted marks a PersistentVolume whose directory is outside the pools and is never deleted.
	annAdopted = "holdfast.dev/adopted"
)

// recoverVolume gives a new claim the directory of an earlier one, if it is entitled to one, and
// then sets v.dir.
func (p *Provisioner) recoverVolume(ctx context.Context, v *volume, pools []*pool) error {
	from, name, err := findRecoverable(v, pools)
	if err != nil || from == nil {
		return err
	}
	if err := p.checkUnused(ctx, from.HostPath(name), pools, func(*corev1.PersistentVolume) bool { return false }); err != nil {
		return fmt.Errorf("recover volume %s: %w", dirpool.VolumeName(name), err)
	}
	dir := from.Volumes[name]
	if size := requested(v.claim); size > dir.Bytes {
		if err := resize(from, pools, name, size); err != nil {
			return err
		}
	}
	if err := from.Pool().Transfer(name, v.dirName, claimKey(v.claim)); err != nil {
		return err
	}
	delete(from.Volumes, name)
	dir.Claim, dir.Pending = claimKey(v.claim), false
	v.dir, v.pool.Volumes[v.dirName] = dir, dir
	return nil
}

// findRecoverable returns the directory that the claim of v names in annRecover, or else the one
// that was kept for a claim of its name. The pool is nil if there is none.
func findRecoverable(v *volume, pools []*pool) (from *pool, name string, _ error) {
	named := v.claim.Annotations[annRecover]
	if named == recoverNone {
		return nil, "", nil
	}
	var candidates []string
	for _, p := range pools {
		if !p.SharesPool(v.pool.Class) {
			continue
		}
		for dirName, dir := range p.Volumes {
			matches := dir.Kept && dir.Claim == claimKey(v.claim)
			if named != "" {
				matches = dirpool.VolumeName(dirName) == named && strings.HasPrefix(dir.Claim, v.claim.Namespace+"/")
			}
			if matches && (!dir.Pending || !dir.Empty) { // an abandoned attempt is about to be discarded
				from, name, candidates = p, dirName, append(candidates, dirpool.VolumeName(dirName))
			}
		}
	}
	switch {
	case len(candidates) > 1:
		slices.Sort(candidates)
		return nil, "", fmt.Errorf("%s has several volumes of earlier claims with this name: set the claim's annotation %s to one of %q, or to %q for an empty volume",
			v.pool.HostDir, annRecover, candidates, recoverNone)
	case len(candidates) == 0 && named != "":
		return nil, "", fmt.Errorf("annotation %s: %s has no volume %q of namespace %s: correct or remove the annotation", annRecover, v.pool.HostDir, named, v.claim.Namespace)
	default:
		return from, name, nil
	}
}

// findAdoptable returns the claim's subdirectory of its class's AdoptFrom, or "". Its name is
// NAMESPACE_CLAIM, or pvc-UID_NAMESPACE_CLAIM as rancher.io/local-path creates it. A claim cannot
// choose another directory, which would expose the host or another namespace to its author.
func (p *Provisioner) findAdoptable(ctx context.Context, v *volume, pools []*pool) (string, error) {
	if v.pool.AdoptFrom == "" {
		return "", nil
	}
	entries, err := os.ReadDir(v.pool.AdoptFrom)
	if err != nil { // an empty volume would hide the data of a disk that is mounted late
		return "", fmt.Errorf("adoptFrom of class %s: %w", v.pool.class, err)
	}
	var found []string
	want := v.claim.Namespace + "_" + v.claim.Name
	for _, e := range entries {
		volume, rest, _ := strings.Cut(e.Name(), "_")
		if e.IsDir() && (e.Name() == want || rest == want && strings.HasPrefix(volume, dirpool.Prefix)) {
			found = append(found, filepath.Join(v.pool.AdoptFrom, e.Name()))
		}
	}
	if len(found) == 0 {
		return "", nil
	}
	if len(found) > 1 {
		return "", fmt.Errorf("several directories could be adopted: rename all but one of %q", found)
	}
	err = p.checkUnused(ctx, found[0], pools, func(pv *corev1.PersistentVolume) bool {
		// An earlier claim of this name may have adopted it.
		return pv.Name == v.name || adopted(pv) && pv.Status.Phase == corev1.VolumeReleased
	})
	if err != nil {
		return "", fmt.Errorf("adopt %s: %w", found[0], err)
	}
	return found[0], nil
}

// asAdopted points a new PersistentVolume at an existing directory. It needs no finalizer, because
// nothing is deleted with it.
func asAdopted(pv *corev1.PersistentVolume, path string) *corev1.PersistentVolume {
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, annAdopted, "true")
	pv.Finalizers, pv.Spec.Local.Path = nil, path
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return pv
}

func adopted(pv *corev1.PersistentVolume) bool {
	return metav1.HasAnnotation(pv.ObjectMeta, annAdopted)
}
