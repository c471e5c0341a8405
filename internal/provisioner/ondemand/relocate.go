package ondemand

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/fspath"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
)

func isHeld(err error) bool { return errors.Is(err, dirpool.ErrHeld) }

// relocate replaces the PersistentVolume of a directory that has moved, because the path of a
// PersistentVolume cannot be changed. That takes several syncs. The replacement is first stored in the
// record, so that a crash cannot lose it, and is created once the old PersistentVolume is gone. The
// claim is Lost for a moment, and the volume controller binds it again.
func (p *Provisioner) relocate(ctx context.Context, v *volume) error {
	pvs := p.cfg.Client.CoreV1().PersistentVolumes()
	if v.pv == nil {
		var pv corev1.PersistentVolume
		if err := json.Unmarshal(v.dir.Replacement, &pv); err != nil {
			return fmt.Errorf("the replacement in the volume's record is not a local PersistentVolume: %w", err)
		}
		if pv.Spec.Local == nil {
			return errors.New("the replacement in the volume's record is not a local PersistentVolume")
		}
		pv.Spec.Local.Path = v.hostPath()
		_, err := pvs.Create(ctx, &pv, metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			return errStale
		}
		if err != nil {
			return fmt.Errorf("create the PersistentVolume: %w", err)
		}
		p.cfg.Log.Info("relocated a directory volume", "volume", v.name, "path", v.hostPath())
		return nil
	}

	if err := p.checkNotMounted(v); err != nil {
		return err
	}
	if err := v.storeReplacement(); err != nil {
		return err
	}

	// The finalizers are removed only after the deletion has begun. Before that, the protection
	// controller would add its finalizer again.
	if v.pv.DeletionTimestamp == nil {
		return p.deletePV(ctx, v.pv)
	}
	patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"finalizers":null}}`, v.pv.UID)
	if _, err := pvs.Patch(ctx, v.name, types.MergePatchType, patch, metav1.PatchOptions{}); ignoreNotFound(err) != nil {
		return fmt.Errorf("remove the finalizers of the PersistentVolume: %w", err)
	}
	return nil
}

// storeReplacement stores a copy of the PersistentVolume in the record, unless the record has a copy.
func (v *volume) storeReplacement() (err error) {
	if v.dir.Replacement != nil {
		return nil
	}
	r := v.updatedRecord()
	old := v.pv
	r.Replacement, err = json.Marshal(corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:            old.Name,
			Labels:          old.Labels,
			Annotations:     old.Annotations,
			OwnerReferences: old.OwnerReferences,
			Finalizers:      old.Finalizers,
		},
		Spec: old.Spec,
	})
	if err != nil {
		return err
	}
	return v.pool.Pool().Update(v.dirName, r)
}

// checkNotMounted returns an error while a pod has the volume from its old path: the copy lacks
// what that pod has written since.
func (p *Provisioner) checkNotMounted(v *volume) error {
	mounts, err := diskprobe.Mounts()
	if err != nil {
		return fmt.Errorf("read the mount table: %w", err)
	}
	isPodMount := func(m *mountinfo.Info) bool {
		return filepath.Base(m.Mountpoint) == v.name && fspath.Below(m.Mountpoint, p.cfg.PodsDir)
	}
	if slices.ContainsFunc(mounts, isPodMount) {
		return fmt.Errorf("a pod still uses %s, so the copy in %s may be outdated: stop the pod, and copy the volume again", v.pv.Spec.Local.Path, v.pool.HostDir)
	}
	return nil
}

// movedTo returns the pool that has taken over the volume name from a pool that is no longer
// configured, or "".
func (p *Provisioner) movedTo(from dirpool.Pool, name string) (to dirpool.Pool) {
	for _, class := range p.currentClasses() {
		if filepath.Clean(class.HostDir) == string(from) {
			return ""
		}
	}
	for _, class := range p.currentClasses() {
		if _, err := class.Pool().Record(name); err == nil {
			return class.Pool()
		}
	}
	return ""
}
