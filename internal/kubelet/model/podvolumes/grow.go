package podvolumes

import (
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// growTo returns the size in bytes to which the node must expand a volume, or 0. The
// PersistentVolume must be larger than the claim's status capacity, and a resizer must have marked the
// node's expansion as pending. Older resizers signal a pending expansion only by a condition.
func growTo(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) int64 {
	if !exceedsClaim(claim, pv) {
		return 0
	}
	size := pv.Spec.Capacity.Storage()
	switch claim.Status.AllocatedResourceStatuses[v1.ResourceStorage] {
	case v1.PersistentVolumeClaimNodeResizePending, v1.PersistentVolumeClaimNodeResizeInProgress:
		return size.Value()
	case "":
		if !slices.ContainsFunc(claim.Status.Conditions, isResizePending) {
			return 0
		}
		return size.Value()
	default: // controller expansion is pending, or the resize is infeasible
		return 0
	}
}

// wasEnlarged reports whether an administrator has enlarged a local PersistentVolume. A cluster has no resizer
// for such volumes, so nothing marks the claim. Directory volumes are left to their provisioner.
func wasEnlarged(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) bool {
	hasResizer := claim.Status.AllocatedResourceStatuses[v1.ResourceStorage] != "" ||
		pv.Annotations[wellknown.AnnProvisionedBy] == wellknown.DirectoryProvisioner
	return !hasResizer && exceedsClaim(claim, pv)
}

// exceedsClaim reports whether a PersistentVolume is larger than its claim's status shows.
func exceedsClaim(claim *v1.PersistentVolumeClaim, pv *v1.PersistentVolume) bool {
	reported := claim.Status.Capacity.Storage()
	return !reported.IsZero() && pv.Spec.Capacity.Storage().Cmp(*reported) > 0
}

func isResizePending(c v1.PersistentVolumeClaimCondition) bool {
	return c.Type == v1.PersistentVolumeClaimFileSystemResizePending && c.Status == v1.ConditionTrue
}
