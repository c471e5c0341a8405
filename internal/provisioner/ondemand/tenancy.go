package ondemand

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/provisioner/dirpool"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// tenant returns the last claim of the directory name.
func tenant(name string, r dirpool.Record) lifecycle.Tenant {
	return lifecycle.Tenant{
		Claim:     r.Claim,
		Volume:    dirpool.VolumeName(name),
		Released:  r.Released || isReleaseUnknown(r),
		Ephemeral: r.Ephemeral,
	}
}

// CheckPV returns nil if pv agrees with the record of the directory name. claim is the claim that
// pv refers to, or nil.
func CheckPV(node lifecycle.Node, pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim, name string, r dirpool.Record) *lifecycle.StaleError {
	t := tenant(name, r)
	uid := localpv.ClaimUID(pv)
	// 0.2.0 recorded no claim UID, but named the volume after it.
	namedAfterClaim := r.ClaimUID == "" && dirpool.Prefix+string(uid) == t.Volume
	sameClaim := uid == r.ClaimUID || namedAfterClaim
	claimExists := claim != nil || localpv.Bound(pv)
	switch {
	case slices.Contains(r.FormerClaims, uid):
		return node.Outdated(pv, t)
	case pv.UID == r.PVUID:
		return nil
	case r.PVUID == "" && !r.Kept: // the first PersistentVolume, or one of 0.2.0
		return nil
	case r.Replacement != nil: // relocate is replacing the PersistentVolume
		return nil
	case claimExists && (sameClaim || node.Retains(t, pv)):
		return nil
	case claim != nil && node.Entitles(claim, t):
		return nil
	default:
		return node.Outdated(pv, t)
	}
}

// updatedRecord returns the record of a directory, updated for its PersistentVolume and claim.
func (v *volume) updatedRecord() dirpool.Record {
	r := v.dir.Record
	r.PVUID = v.pv.UID
	r.Replacement = nil
	r.Pending = false
	r.Kept = false
	r.Retain = v.pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
	r.Deleted = time.Time{}
	r.Expires = time.Time{}
	if uid := localpv.ClaimUID(v.pv); uid != "" {
		r = withClaim(r, localpv.ClaimName(v.pv), uid)
		if localpv.Bound(v.pv) || localpv.Released(v.pv) {
			r.Released = localpv.Released(v.pv)
		}
	}

	if v.claim != nil {
		r.Ephemeral = lifecycle.Ephemeral(v.claim)
	}
	return r
}

// withClaim returns the record of a directory that is given to a claim.
func withClaim(r dirpool.Record, name string, uid types.UID) dirpool.Record {
	if r.ClaimUID != uid && r.ClaimUID != "" {
		r.FormerClaims = append(slices.Clone(r.FormerClaims), r.ClaimUID)
		r.Released = false
		r.Ephemeral = false
	}
	r.Claim = name
	r.ClaimUID = uid
	return r
}

// setCondition sets the annotation by which the kubelet recognizes a stale PersistentVolume. An empty
// reason removes the annotation. pv may be nil.
func (p *Provisioner) setCondition(ctx context.Context, pv *corev1.PersistentVolume, reason string) error {
	if pv == nil || pv.Annotations[localpv.AnnCondition] == reason {
		return nil
	}
	value := "null"
	if reason != "" {
		value = fmt.Sprintf("%q", reason)
	}
	patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"annotations":{%q:%s}}}`, pv.UID, localpv.AnnCondition, value)
	if _, err := p.cfg.Client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, patch, metav1.PatchOptions{}); ignoreNotFound(err) != nil {
		return fmt.Errorf("annotate the PersistentVolume: %w", err)
	}
	return nil
}

// CheckMount returns an error if a pod must not use pv, which a directory provisioner created. It
// reads only the disk, and so works before Run.
func (p *Provisioner) CheckMount(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if Adopted(pv) {
		// Returning the result directly would turn a nil *StaleError into a non-nil error.
		if err := p.tenancy.CheckOrigin(pv); err != nil {
			return err
		}
		return nil
	}
	if dirpool.VolumeAt(pv.Spec.Local.Path) != pv.Name {
		return nil
	}

	pool, name := dirpool.At(pv.Spec.Local.Path)
	if to := p.movedTo(pool, name); to != "" {
		return fmt.Errorf("it has moved to %s; waiting for the provisioner to replace the PersistentVolume", to)
	}
	// A file that cannot be read is reported by the sync, and must not block pods from their data.
	if err := p.cfg.Pools.Check(pool); isHeld(err) {
		return err
	}
	if r, err := pool.Record(name); err == nil {
		if err := CheckPV(p.tenancy, pv, claim, name, r); err != nil {
			return err
		}
	}
	return nil
}
