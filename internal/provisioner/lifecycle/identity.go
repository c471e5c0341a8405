package lifecycle

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// recreated reports whether a bound tmpfs or zram volume was recreated after a reboot. Such a
// volume retains only its path, and its claim continues to use it.
func recreated(f Facts) bool {
	was := f.Record.Identity
	now := f.Entry.Identity
	isBound := f.Entry.Err == nil && stateOf(f.PV) == StateBound
	isSameVolatileKind := was.Volatile && now.Volatile && was.Kind == now.Kind
	return isBound && isSameVolatileKind && was.Boot != now.Boot
}

// Exposed reports whether the claim of f.PV may have accessed a volume other than its own: the
// kubelet follows the path without checking where it leads.
func Exposed(f Facts) bool {
	r := f.Record
	if localpv.ClaimUID(f.PV) == "" || f.Entry.Err != nil {
		return false
	}

	// Once the wipe is due, the claim was deleted before the path changed.
	wipeIsDue := r.Phase == PhaseWiping || r.Phase == PhaseWiped
	if localpv.Reclaimable(f.PV) && wipeIsDue {
		return false
	}
	if recreated(f) {
		return false
	}

	isIdentified := r.Identity.Kind != ""
	return isIdentified && r.Identity.Compare(f.Entry.Identity) != diskprobe.Same
}

// firstIdentity returns the identity of a PV that has no record. It is normally in the PV's
// annotation. Upstream's PVs have no such annotation, so the volume at the PV's path is trusted if it
// matches the PV's mode and capacity. The result is zero if the identity is unknown.
func firstIdentity(f Facts) diskprobe.Identity {
	if text, ok := f.PV.Annotations[localpv.AnnIdentity]; ok {
		if id, err := diskprobe.ParseIdentity(text); err == nil {
			return id
		}
		return diskprobe.Identity{}
	}
	if f.Entry.Err != nil {
		return diskprobe.Identity{}
	}

	capacity := f.PV.Spec.Capacity.Storage()
	isDevice := f.Entry.Kind == diskprobe.Block
	hasWrongMode := !isDevice && localpv.Mode(f.PV) == v1.PersistentVolumeBlock
	isTooSmall := isDevice && f.Entry.Size < capacity.Value()
	hasOtherCapacity := f.Inherited && !localpv.Capacity(f.Entry.Size).Equal(*capacity)
	if hasWrongMode || isTooSmall || hasOtherCapacity {
		return diskprobe.Identity{}
	}
	return f.Entry.Identity
}

// mismatch reports true unless entry is provably the recorded volume. The step then describes the
// problem: the volume has vanished, cannot be identified, or was replaced.
func mismatch(entry diskprobe.Entry, recorded diskprobe.Identity) (Step, bool) {
	if entry.Err != nil {
		return rest(StateVanished, ReasonVanished, "%v", entry.Err), true
	}
	switch match := recorded.Compare(entry.Identity); {
	case recorded == diskprobe.Identity{} || match == diskprobe.Unknown:
		return rest(StateFailed, ReasonUnidentified,
			"cannot determine whether %s is the volume that was offered; once released, it is wiped only on request", entry.Identity.Describe()), true
	case match == diskprobe.Different:
		return rest(StateFailed, ReasonReplaced,
			"was %s and is now %s; put the volume back, or delete its PersistentVolume", recorded.Describe(), entry.Identity.Describe()), true
	}
	return Step{}, false
}
