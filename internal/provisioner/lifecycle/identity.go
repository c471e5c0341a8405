package lifecycle

import (
	"fmt"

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

// mismatch reports true unless f.Entry is provably the recorded volume. The step then describes the
// problem: the volume has vanished, cannot be identified, or was replaced.
func mismatch(f Facts, recorded diskprobe.Identity) (Step, bool) {
	if f.Entry.Err != nil {
		return rest(StateVanished, ReasonVanished, "%v", f.Entry.Err), true
	}
	found := f.Entry.Identity
	change := fmt.Sprintf("was %s and is now %s", recorded.Describe(), found.Describe())
	remedy := "put the volume back; if it is lost, delete the claim and then its PersistentVolume"
	switch {
	case f.OriginalPath != "":
		remedy = fmt.Sprintf("put the volume back, which is now at %q", f.OriginalPath)
	case stateOf(f.PV) != StateBound:
		remedy = "put the volume back, or delete its PersistentVolume"
	case f.PV.Annotations[localpv.AnnSkipIdentityCheck] == "true":
		remedy = "put the volume back; if its pods use a copy on the new disk, assign that disk to the claim, or move the data to a new claim before you delete this one"
	}
	switch match := recorded.Compare(found); {
	case match == diskprobe.Same:
		return Step{}, false
	case match == diskprobe.Different:
		step := rest(StateFailed, ReasonReplaced, "%s; %s", change, remedy)
		step.Hint = copyHint(f, recorded)
		return step, true
	case localpv.Reclaimable(f.PV):
		return unidentified(f), true
	case stateOf(f.PV) == StateBound && f.OriginalPath != "":
		return rest(StateFailed, ReasonUnidentified, "%s; %s", change, remedy), true
	case stateOf(f.PV) == StateBound && recorded.MayBe(found):
		return rest(StateFailed, ReasonUnidentified, "%s, which may be another disk; if it is the claim's disk, annotate the PersistentVolume with %s=true "+
			"until this warning ends; otherwise %s", change, localpv.AnnSkipIdentityCheck, remedy), true
	}
	step := rest(StateFailed, ReasonUnidentified,
		"cannot determine whether %s is the volume that was offered; once released, it is wiped only on request", found.Describe())
	step.Hint = copyHint(f, recorded)
	return step, true
}

// unidentified returns the step for a volume whose wipe is due, if its identity is not proven.
func unidentified(f Facts) Step {
	if f.Unaccounted != "" {
		return poll(rest(StateFailed, ReasonUnidentified, "not wiped: %s", unaccounted(f)))
	}
	step := poll(rest(StateFailed, ReasonUnidentified,
		"not wiped: nothing proves that %s is the volume that was offered%s if it is", f.Entry.Identity.Describe(), wipeAdvice))
	if !f.Node.Standalone {
		step.Hint = f.Node.wipeHint(f.Path)
	}
	return step
}

// unaccounted is the status of a volume that is not wiped because of f.Unaccounted.
func unaccounted(f Facts) string {
	return fmt.Sprintf("may be the missing disk of PersistentVolume %s; put that disk back at its path or, if it is lost, "+
		"delete the claim and then that PersistentVolume", f.Unaccounted)
}

// isAnonymousRawDevice reports whether the volume is a raw device that could not be told from others after a reboot.
// The data of a volatile device does not last that long.
func (f Facts) isAnonymousRawDevice() bool {
	mode := f.Class.VolumeMode
	if f.PV != nil {
		mode = localpv.Mode(f.PV)
	}
	id := f.Entry.Identity
	return mode == v1.PersistentVolumeBlock && id.Kind == diskprobe.Block && !id.Volatile && !id.SurvivesReboot()
}

// anonymous is the status of a volume for which isAnonymousRawDevice is true.
const anonymous = "has no serial number, UUID or bus address, so a claim could get another's disk after a reboot; " +
	"give it a serial number, or create a GPT partition on it and link that instead"
