// Package localvolume decides whether a local PersistentVolume (PV) still leads to the data of its claim.
// The provisioner, which writes the records and the annotations, and the kubelet share these rules.
//
// The record on the node is the authority, because the API may have been restored from a backup. In a cluster
// the kubelet reads the records itself, and so does not depend on a provisioner that has yet to notice the
// restore. internal/FORMATS.md describes the files. All functions are safe for concurrent use.
package localvolume

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// Annotations of a PV.
const (
	// AnnRecords is the directory of the host whose [RecordsDir] has the record of the PV's disk.
	AnnRecords = "holdfast.dev/state-dir"
	// AnnLastClaim is the UID of the last claim that the provisioner has seen on the PV. It remains when
	// an operator removes the claimRef to pass the data on to another claim. That distinguishes such a
	// PV from a copy that was made before the PV was bound.
	AnnLastClaim = "holdfast.dev/last-claim"
	// AnnFilesystemUUID is the UUID of the first filesystem that the provisioner has seen on the device of
	// a bound PV. Unlike the disk's identity, it follows a change only between two claims. An operator empties
	// it to accept another filesystem.
	AnnFilesystemUUID = "holdfast.dev/filesystem-uuid"
	// AnnSkipIdentityCheck, set to "true" by an operator, lets the claim continue on whatever volume
	// is at the PV's path.
	AnnSkipIdentityCheck = "holdfast.dev/skip-identity-check"

	annBoundByController = "pv.kubernetes.io/bound-by-controller"
)

func claimUID(pv *v1.PersistentVolume) types.UID {
	if pv.Spec.ClaimRef == nil {
		return ""
	}
	return pv.Spec.ClaimRef.UID
}

func isBound(pv *v1.PersistentVolume) bool {
	return claimUID(pv) != "" && pv.Status.Phase == v1.VolumeBound
}
