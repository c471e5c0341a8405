package reconciler

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Assign gives the claim NAMESPACE/NAME the volume at path, which is its disk from another node, or a copy of its
// disk. It erases nothing. Once the decision is persisted, the reconciler completes it even after an error or a restart.
func (r *Reconciler) Assign(ctx context.Context, path, claim string) error {
	reported, err := r.reportFor(path)
	if err != nil {
		return err
	}
	defer r.cfg.Cache.Touch(path)

	if err := r.recordAssignment(ctx, path, reported.Identity, claim); err != nil {
		return fmt.Errorf("cannot assign %q to claim %s: %w", path, claim, err)
	}
	if err := r.sync(ctx, trigger{path: path, at: time.Now()}).err; err != nil && !errors.Is(err, errStale) {
		return fmt.Errorf("claim %s does not have %q yet, and the provisioner keeps trying: %w", claim, path, err)
	}
	return nil
}

// recordAssignment saves the records of an assignment. reported is the volume that the operator has seen.
func (r *Reconciler) recordAssignment(ctx context.Context, path string, reported diskprobe.Identity, claim string) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	unlockPath, err := r.paths.lock(ctx, path, diskprobe.Entry{})
	if err != nil {
		return err
	}
	defer unlockPath()

	scan := r.cfg.Cache.Scan()
	f, ok := r.findClass(scan, path)
	if !ok {
		return errors.New("no class has it")
	}
	if err := r.checkDirectory(scan, f); err != nil {
		return err
	}
	f.DueAt = time.Now()
	f.Entry = r.entry(ctx, scan, f)
	if f.Entry.Err != nil {
		return f.Entry.Err
	}
	if reported.Compare(f.Entry.Identity) != diskprobe.Same {
		return errors.New("it has just been replaced; check its status, and try again")
	}
	unlockStorage, err := r.storage.lock(ctx, path, f.Entry)
	if err != nil {
		return err
	}
	defer unlockStorage()

	if f, err = r.factsForAssignment(ctx, scan, f); err != nil {
		return err
	}
	a, err := r.survey(scan).Assign(f, claim)
	if a == nil {
		return err
	}
	if a.Original != nil {
		if _, err := r.cfg.Ledger.Save(*a.Original); err != nil {
			return err
		}
	}
	if f.Record, err = r.save(ctx, f.Record, a.Record); err != nil {
		return err
	}
	r.cfg.Log.Info("volume assigned", "path", path, "object", claim)
	// Further records of the volume say that some claim may have written to it. Now it is known which.
	return r.deleteObsoleteRecords(ctx, f)
}

// factsForAssignment completes f for [lifecycle.Survey.Assign].
func (r *Reconciler) factsForAssignment(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) (lifecycle.Facts, error) {
	r.cfg.Inventory.Invalidate(f.Entry)
	live, _ := r.cfg.Cache.PVsAt(f.Path)
	if owned := r.owned(live); len(owned) > 0 {
		f = r.factsWithPV(ctx, scan, f, owned[0]) // Any further PV is a conflict.
		r.recheck(ctx, &f)
		return f, f.CheckErr
	}

	f = r.factsWithoutPV(ctx, scan, f)
	found, err := r.cfg.Inventory.Probe(ctx, f.Entry)
	if err != nil {
		return f, err
	}
	f.Findings = &found
	f.Owners, err = r.searchOwners(ctx, f)
	return f, err
}

// replacePV executes a Replace step. A PV's node and path cannot change, so the old PV is deleted, and one with the same
// name and claim is created. The claim is Lost in between, and the volume controller binds it again.
func (r *Reconciler) replacePV(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts, step lifecycle.Step) outcome {
	old := f.Record.Replaces
	pv, err := r.successor(ctx, scan, f)
	if err != nil {
		return failed(f, err)
	}
	live, err := r.cfg.Client.CoreV1().PersistentVolumes().Get(ctx, old.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		// An earlier attempt has deleted it.
	case err != nil:
		return failed(f, fmt.Errorf("get PersistentVolume %s: %w", old.Name, err))
	case live.UID != old.UID || !localpv.Bound(live) || localpv.ClaimUID(live) != localpv.ClaimUID(old):
		f.Record.Replaces = nil
		_, err := r.cfg.Ledger.Save(f.Record)
		return failed(f, errors.Join(fmt.Errorf("PersistentVolume %s has changed, so the assignment is abandoned", old.Name), err))
	default:
		if err := r.removeBoundPV(ctx, live); err != nil {
			return failed(f, fmt.Errorf("replace PersistentVolume %s: %w", old.Name, err))
		}
	}

	f.PV, f.Record, err = r.create(ctx, pv, f.Record, f.Record)
	if err != nil {
		return failed(f, err)
	}
	r.cfg.Log.Info("volume moved to this node", "path", f.Path, "volume", pv.Name)
	return outcome{report: newReport(f, step)}
}

// successor returns the PV that replaces f.Record.Replaces. It differs only in what ties it to its node and path.
func (r *Reconciler) successor(ctx context.Context, scan *volumecache.Scan, f lifecycle.Facts) (*v1.PersistentVolume, error) {
	if f.StorageClass == nil {
		return nil, fmt.Errorf("StorageClass %q does not exist", f.ClassName)
	}
	here, err := r.newPV(ctx, scan, f)
	if err != nil {
		return nil, err
	}
	old := f.Record.Replaces.DeepCopy()
	pv := &v1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			Name:            old.Name,
			Labels:          map[string]string{},
			Annotations:     old.Annotations,
			Finalizers:      old.Finalizers,
			OwnerReferences: here.OwnerReferences,
		},
		Spec: old.Spec,
	}
	for _, key := range []string{localpv.AnnCondition, localpv.AnnAlphaAffinity, localpv.AnnSkipIdentityCheck} {
		delete(pv.Annotations, key)
	}
	maps.Copy(pv.Annotations, here.Annotations)
	maps.Copy(pv.Labels, old.Labels)
	maps.Copy(pv.Labels, here.Labels)
	pv.Spec.Local.Path = here.Spec.Local.Path
	pv.Spec.NodeAffinity = here.Spec.NodeAffinity
	return pv, nil
}

// removeBoundPV deletes a PV although its claim exists.
func (r *Reconciler) removeBoundPV(ctx context.Context, pv *v1.PersistentVolume) error {
	pvs := r.cfg.Client.CoreV1().PersistentVolumes()
	// With Retain, the old node keeps what it may still have. This request also fails before any harm is done
	// if RBAC does not permit the patch of the finalizers.
	retain := fmt.Appendf(nil, `{"metadata":{"resourceVersion":%q},"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`, pv.ResourceVersion)
	pv, err := pvs.Patch(ctx, pv.Name, types.MergePatchType, retain, metav1.PatchOptions{})
	if err != nil {
		return err
	}
	err = pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &pv.UID, ResourceVersion: &pv.ResourceVersion}})
	if err != nil {
		return err
	}

	// Before the deletion has begun, the protection controller would add its finalizer again.
	finalize := fmt.Appendf(nil, `{"metadata":{"uid":%q,"finalizers":null}}`, pv.UID)
	if _, err := pvs.Patch(ctx, pv.Name, types.MergePatchType, finalize, metav1.PatchOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	return nil
}
