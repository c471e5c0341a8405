package localvolume

import (
	"path/filepath"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// The phases of a record that say something about its claim.
const (
	PhaseUsed   = "Used"
	PhaseWiping = "Wiping"
	PhaseWiped  = "Wiped"
)

// PreservedForeign is the [DiskRecord.Preserve] of a disk that this node has never offered.
const PreservedForeign = "was offered by another node, whose data it may hold"

// A DiskRecord is the part of the provisioner's record of a disk that says whose data the disk contains.
// The fields are those of lifecycle.Record. The zero value stands for a disk without a record.
type DiskRecord struct {
	Phase    string             `json:"phase"`
	Identity diskprobe.Identity `json:"identity"`
	Path     string             `json:"path"`
	PV       string             `json:"pv"`
	PVUID    types.UID          `json:"pvUID"`
	ClaimUID types.UID          `json:"claimUID"`
	Released bool               `json:"released"`
	Stamped  bool               `json:"stamped"`
	Preserve string             `json:"preserve"`
}

// A Verdict is the result of comparing a PV with a record.
type Verdict int

// The verdicts.
const (
	Current    Verdict = iota // the PV agrees with the record
	Unrecorded                // this node has no record of the PV's disk
	Stale                     // the disk has been wiped or used since the PV was in this state
)

// Compare compares pv with r, which is the PV's own record or, if it has none, the record of its disk.
func (r DiskRecord) Compare(pv *v1.PersistentVolume) Verdict {
	own := r.Describes(pv)
	switch {
	case own && r.IsNewerThan(pv):
		return Stale
	case own:
		return Current
	case pv.Annotations[diskprobe.Annotation] == "": // The PV is upstream's, which writes no records.
		return Current
	case r.Phase == "" || r.Preserve == PreservedForeign:
		return Unrecorded
	case r.Phase == PhaseUsed && isBound(pv) && claimUID(pv) == r.ClaimUID:
		// The PV is not the recorded one, but it is bound to the claim that owns the data.
		return Current
	}
	return Stale
}

// Describes reports whether pv is the PV of this record.
func (r DiskRecord) Describes(pv *v1.PersistentVolume) bool {
	if r.PVUID != "" {
		return pv.UID == r.PVUID
	}
	return pv.Name == r.PV && pv.Annotations[diskprobe.Annotation] == r.Identity.String()
}

// MayBeDiskOf reports whether the record may be that of the disk id, which pv names.
func (r DiskRecord) MayBeDiskOf(pv *v1.PersistentVolume, id diskprobe.Identity) bool {
	match := r.Identity.Compare(id)
	hasSamePath := pv.Spec.Local != nil && r.Path == filepath.Clean(pv.Spec.Local.Path)
	return match == diskprobe.Same || match == diskprobe.Unknown && hasSamePath
}

// IsNewerThan reports whether pv, the record's own PV, is in a state that the record has already left.
func (r DiskRecord) IsNewerThan(pv *v1.PersistentVolume) bool {
	switch claim := claimUID(pv); {
	case r.ClaimUID == "":
		return false
	case claim == r.ClaimUID:
		// A wipe follows the claim's deletion, so a PV that is still bound to the claim is an older version.
		return isBound(pv) && (r.Phase == PhaseWiping || r.Phase == PhaseWiped)
	case r.Stamped:
		return types.UID(pv.Annotations[AnnLastClaim]) != r.ClaimUID
	default:
		// The PV has no AnnLastClaim, because RBAC did not permit the patch. annBoundByController serves
		// instead: a copy from before the binding lacks it. An operator who removes the claimRef to pass
		// the data on leaves it in place.
		claimStillExists := r.Phase == PhaseUsed && !r.Released
		isUnbound := pv.Spec.ClaimRef == nil && pv.Status.Phase != v1.VolumeBound
		return claimStillExists && isUnbound && !metav1.HasAnnotation(pv.ObjectMeta, annBoundByController)
	}
}
