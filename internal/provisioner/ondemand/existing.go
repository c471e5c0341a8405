package ondemand

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// annAdopted marks a PersistentVolume whose directory is outside the pools and is never deleted.
const annAdopted = "holdfast.dev/adopted"

// findAdoptable returns the claim's subdirectory of its class's AdoptFrom, or "". Its name is
// NAMESPACE_CLAIM, or pvc-UID_NAMESPACE_CLAIM as rancher.io/local-path creates it. A claim cannot
// choose another directory, which would expose the host or another namespace to its author.
func (p *Provisioner) findAdoptable(ctx context.Context, v *volume, pools []*pool) (string, error) {
	if v.pool.AdoptFrom == "" {
		return "", nil
	}
	entries, err := os.ReadDir(v.pool.AdoptFrom)
	// Creating an empty volume instead would hide the data of a disk that is mounted late.
	if err != nil {
		return "", fmt.Errorf("adoptFrom of class %s: %w", v.pool.class, err)
	}

	var found []string
	want := v.claim.Namespace + "_" + v.claim.Name
	for _, e := range entries {
		volume, rest, _ := strings.Cut(e.Name(), "_")
		isLocalPathName := rest == want && strings.HasPrefix(volume, dirpool.Prefix)
		if e.IsDir() && (e.Name() == want || isLocalPathName) {
			found = append(found, filepath.Join(v.pool.AdoptFrom, e.Name()))
		}
	}

	if len(found) == 0 {
		return "", nil
	}
	if len(found) > 1 {
		return "", fmt.Errorf("several directories could be adopted: rename all but one of %q", found)
	}

	exempt := func(pv *corev1.PersistentVolume) bool {
		// An earlier claim of this name may have adopted the directory.
		isReleasedAdoption := Adopted(pv) && pv.Status.Phase == corev1.VolumeReleased
		return pv.Name == v.name || isReleasedAdoption
	}
	if err := p.checkUnused(ctx, found[0], pools, otherPVs{exempt: exempt}); err != nil {
		return "", fmt.Errorf("adopt %s: %w", found[0], err)
	}
	return found[0], nil
}

// asAdopted points a new PersistentVolume at an existing directory. It needs no finalizer, because
// nothing is deleted with it.
func asAdopted(pv *corev1.PersistentVolume, path string) *corev1.PersistentVolume {
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, annAdopted, "true")
	pv.Finalizers = nil
	pv.Spec.Local.Path = path
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return pv
}

// Adopted reports whether pv refers to a directory that was adopted: an existing directory outside the
// pools, from [dirpool.Class.AdoptFrom].
func Adopted(pv *corev1.PersistentVolume) bool {
	return metav1.HasAnnotation(pv.ObjectMeta, annAdopted)
}

// Disown removes the provisioner's label and annotations from an adopted PersistentVolume, so that the
// provisioner ignores it.
func Disown(pv *corev1.PersistentVolume) {
	delete(pv.Labels, nodeLabel)
	delete(pv.Annotations, annAdopted)
	delete(pv.Annotations, localpv.AnnProvisionedBy)
	delete(pv.Annotations, localpv.AnnNodeID)
}
