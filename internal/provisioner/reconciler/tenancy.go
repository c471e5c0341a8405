package reconciler

import (
	"context"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// history returns the record of pv or, if it has none, of the volume that it names.
func (r *Reconciler) history(pv *v1.PersistentVolume) lifecycle.Record {
	id, err := diskprobe.ParseIdentity(pv.Annotations[localpv.AnnIdentity])
	if own := r.recordOf(pv); own.ID != "" || err != nil {
		return own
	}
	return dirtiest(r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return rec.Ownership().MayBeDiskOf(pv, id) }))
}

// CheckMount returns an error if a pod must not use pv, which is [localpv.Discovered]. It consults
// only the records, and so works before Run.
func (r *Reconciler) CheckMount(pv *v1.PersistentVolume) error {
	// Stale returns a pointer, and a nil pointer must not be returned as a non-nil error.
	if err := lifecycle.Stale(pv, r.history(pv), r.cfg.Node); err != nil {
		return err
	}
	return nil
}

// DiskRecords returns whose data each recorded volume contains. It works before Run.
func (r *Reconciler) DiskRecords() (records []localvolume.DiskRecord) {
	for _, rec := range r.cfg.Ledger.Select(func(*lifecycle.Record) bool { return true }) {
		records = append(records, rec.Ownership())
	}
	return records
}

// Reserved returns the path of a disk whose data a pending claim is entitled to, or "". It triggers a
// sync of that path, which binds the disk to the claim. It works before Run.
func (r *Reconciler) Reserved(claim *v1.PersistentVolumeClaim) (path string) {
	for _, rec := range r.inheritances(claim) {
		r.cfg.Cache.Touch(rec.Path)
		path = rec.Path
	}
	return path
}

// inheritances returns the records of the volumes whose data claim is entitled to.
func (r *Reconciler) inheritances(claim *v1.PersistentVolumeClaim) []lifecycle.Record {
	if claim.Annotations[lifecycle.AnnRecover] == lifecycle.RecoverNone {
		return nil
	}
	return r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool {
		return rec.Recoverable() && (rec.ClaimUID == claim.UID || r.cfg.Node.Entitles(claim, rec.Tenant()))
	})
}

// claim returns [lifecycle.Facts.Claim]. Claims are not watched, because upstream's RBAC does not
// permit it, and few syncs need one.
func (r *Reconciler) claim(ctx context.Context, f lifecycle.Facts) (*v1.PersistentVolumeClaim, error) {
	switch {
	case f.PV == nil && f.Record.Recoverable() && f.Entry.Err == nil:
		return r.heir(ctx, f)
	case f.PV == nil || !r.cfg.Node.Standalone || localpv.ClaimUID(f.PV) == "" || localpv.Released(f.PV):
		return nil, nil
	case f.Record.Stamped && f.Record.ClaimUID == localpv.ClaimUID(f.PV) && !f.Record.Ephemeral:
		// The claim is needed only to learn whether it is ephemeral. An earlier sync has found that it is not.
		return nil, nil
	}
	ref := f.PV.Spec.ClaimRef
	byName := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, ref.Name).String()}
	return r.findClaim(ctx, ref.Namespace, byName, func(claim *v1.PersistentVolumeClaim) bool {
		return claim.UID == ref.UID
	})
}

// heir returns the claim that waits for the data of a volume without a PV, or nil. A claim that is
// entitled to several volumes gets none until it names one.
func (r *Reconciler) heir(ctx context.Context, f lifecycle.Facts) (*v1.PersistentVolumeClaim, error) {
	namespace, _, _ := strings.Cut(f.Record.Claim, "/")
	name := localpv.Name(f.Entry.Name, r.cfg.Cache.Node().Name, f.ClassName)
	inherits := func(claim *v1.PersistentVolumeClaim) bool {
		records := r.inheritances(claim)
		// A claim that is bound has a PV of that name elsewhere, as after its disk was assigned on another node.
		mayBind := claim.Spec.VolumeName == "" || claim.Spec.VolumeName == name && claim.Status.Phase != v1.ClaimBound
		isOnlyInheritance := len(records) == 1 && records[0].ID == f.Record.ID
		return claim.DeletionTimestamp == nil && mayBind && isOnlyInheritance
	}
	// A held disk is polled for as long as it is held, so the server's cache is queried first. A
	// consistent read then confirms the candidate.
	candidate, err := r.findClaim(ctx, namespace, metav1.ListOptions{ResourceVersion: "0"}, inherits)
	if candidate == nil {
		return nil, err
	}
	return r.findClaim(ctx, namespace, metav1.ListOptions{}, inherits)
}

// findClaim returns the first claim of a list that match accepts, or nil.
func (r *Reconciler) findClaim(ctx context.Context, namespace string, options metav1.ListOptions, match func(*v1.PersistentVolumeClaim) bool) (*v1.PersistentVolumeClaim, error) {
	if r.claimsDenied.Load() {
		return nil, nil
	}
	list, err := r.cfg.Client.CoreV1().PersistentVolumeClaims(namespace).List(ctx, options)
	if apierrors.IsForbidden(err) {
		if !r.claimsDenied.Swap(true) {
			r.cfg.Events.NodeWarning(lifecycle.ReasonMissingAccess, `no claim can recover the data of a held disk; `+
				`add this rule to the provisioner's ClusterRole: {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list]}`)
		}
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("list the claims of namespace %s: %w", namespace, err)
	}

	for i := range list.Items {
		if match(&list.Items[i]) {
			return &list.Items[i], nil
		}
	}
	return nil, nil
}
