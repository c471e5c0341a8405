package lifecycle_test

import (
	"fmt"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// A disk's record follows its PersistentVolume. After a claim has used the disk, only a wipe makes it clean.
func Example() {
	pv := &v1.PersistentVolume{Spec: v1.PersistentVolumeSpec{PersistentVolumeReclaimPolicy: v1.PersistentVolumeReclaimDelete}}
	pv.Name = "local-pv-1"
	record := lifecycle.Record{}.Observe(pv)
	fmt.Println("PV created:", record.Phase)

	pv.Spec.ClaimRef = &v1.ObjectReference{Namespace: "shop", Name: "orders", UID: "1"}
	pv.Status.Phase = v1.VolumeBound
	record = record.Observe(pv)
	fmt.Println("claim bound:", record.Phase)
	fmt.Println("if the PV were deleted now:", record.Detach(pv).Phase)

	pv.Status.Phase = v1.VolumeReleased
	record = record.Observe(pv)
	fmt.Println("claim deleted:", record.Phase)

	record = record.Wiped(lifecycle.Cleaning{Proof: &lifecycle.Proof{Method: "zero"}})
	fmt.Println("wipe verified:", record.Phase)

	record = record.Detach(pv)
	fmt.Println("PV deleted:", record.Phase)

	// Output:
	// PV created: Offered
	// claim bound: Used
	// if the PV were deleted now: Used
	// claim deleted: Wiping
	// wipe verified: Wiped
	// PV deleted: Clean
}
