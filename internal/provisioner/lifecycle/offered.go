package lifecycle

import (
	"fmt"
	"reflect"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// offered decides about a PV that no claim is bound to. It may be reserved for one by name.
func offered(f Facts) Step {
	if why := withdrawalReason(f); why != "" && localpv.Unbound(f.PV) {
		return withdraw(why)
	}
	switch {
	case f.Record.Phase != PhaseOffered:
		// The volume may contain data, so there is no baseline to compare it with.
	case f.CheckErr != nil:
		return poll(rest(StateOffered, "", "%v", f.CheckErr))
	case f.Findings == nil:
		return Step{Action: Recheck}
	default:
		if r := rechecked(f); !reflect.DeepEqual(r, f.Record) {
			return Step{Action: Save, Record: r, Confirm: true}
		}
	}

	if step, ok := followClass(f); ok {
		return step
	}
	if !localpv.Unbound(f.PV) {
		return inService(f)
	}
	if err := unsafeToOffer(f); err != nil {
		return withdraw(err.Error())
	}
	if len(f.LabelChanges) > 0 && f.PatchDenied && offeredBlank(f) {
		return withdraw("has labels that differ from those of its Node or class") // The volume is then offered again.
	}

	step := inService(f)
	if step.Reason == ReasonShrunk {
		step.Action = Withdraw
	}
	return step
}

func withdraw(why string) Step {
	return Step{Action: Withdraw, State: StateOffered, Reason: ReasonWithdrawn, Message: why}
}

// withdrawalReason returns why the record, the configuration or another PV rules out the offer.
func withdrawalReason(f Facts) string {
	switch {
	case f.Record.Phase == PhaseWiping:
		return "became available before its wipe had finished"
	case f.Retired:
		return fmt.Sprintf("class %q is no longer configured for it", f.ClassName)
	case f.isUnwritable():
		return unwritable
	case f.Record.Preserve != "":
		return f.Record.Preserve
	case f.isAnonymousRawDevice() && f.Record.Phase == PhaseOffered:
		return anonymous
	case f.OldHostname && f.Record.Phase == PhaseOffered:
		return "selects a hostname label that the node no longer has"
	}

	for _, c := range f.Conflicts {
		// A claimed PV takes precedence, and so does a PV that was not discovered. Of two unbound,
		// discovered PVs, the first by name is retained.
		otherPVWins := c.PV != nil && (!localpv.Unbound(c.PV) || !localpv.Discovered(c.PV) || c.PV.Name < f.PV.Name)
		if c.Pool || otherPVWins {
			return c.String()
		}
	}

	// A used volume may remain offered only if its record names a claim. In that case an operator has
	// removed the PV's claimRef, to pass that claim's data on to another claim.
	if f.Record.Phase == PhaseUsed && f.Record.ClaimUID == "" {
		return "may contain a claim's data"
	}
	return ""
}

// unsafeToOffer returns the hazards for which an unbound PV is withdrawn. There are two exceptions.
// If another provisioner offered the PV, the hazards that a configuration could allow are ignored.
// If an operator has removed the claimRef to pass the volume's data on to another claim, only the
// use by a pod counts.
func unsafeToOffer(f Facts) error {
	hazards := slices.DeleteFunc(slices.Clone(f.Usage.Hazards), func(h diskprobe.Hazard) bool {
		if f.Record.Offer == nil || f.Record.Phase != PhaseOffered {
			return !h.Pod
		}
		return f.Record.Offer.Adopted && h.Kind.Allowable()
	})
	return diskprobe.Findings{Hazards: hazards}.Check(f.Class.Allow)
}

// rechecked returns the record of an offered volume after its content was read again.
func rechecked(f Facts) Record {
	r := f.Record
	found := f.Findings
	if changedSinceOffer(f) {
		why := preservedWritten
		wipeLackedDigest := r.Offer == nil && r.Proof != nil && r.Proof.Digest == ""
		if wipeLackedDigest && r.Proof.Content == found.Content && !found.Empty {
			why = preservedResidue
		}
		r = r.used()
		r.Offer = nil
		r.Preserve = why
		return r
	}

	policy := f.PV.Spec.PersistentVolumeReclaimPolicy
	offer := Offer{Digest: found.Digest, Policy: policy, Adopted: true}
	switch {
	case r.Offer != nil:
		offer = *r.Offer
	case f.StorageClass != nil && !f.PV.CreationTimestamp.Before(&f.StorageClass.CreationTimestamp):
		// The PV was created with the policy of this class, which is immutable. If the two differ now, an
		// operator has edited the PV.
		offer.Policy = classPolicy(f)
	}

	if policy == classPolicy(f) {
		offer.Policy = policy
	}
	r.Offer = &offer
	r.Writes = found.Writes
	if found.Root != nil {
		r.Root = found.Root // an operator may prepare it for the next claim
	}
	return r
}

// changedSinceOffer reports whether f.Findings show a write since the volume was offered.
func changedSinceOffer(f Facts) bool {
	r := f.Record
	found := f.Findings
	switch {
	case wasWritten(f, f.Usage.Hazards):
		return true
	case r.Offer != nil:
		// An operator who has emptied a mount point has left nothing to protect.
		isEmptiedMountPoint := found.Empty && f.Entry.Kind != diskprobe.Block
		return found.Digest != r.Offer.Digest && !isEmptiedMountPoint
	case found.Empty:
		return false
	case r.Proof != nil:
		return !r.Proof.matches(found, localpv.Mode(f.PV))
	}
	return offeredEmpty(f)
}

// offeredEmpty reports whether the PV shows that its volume was empty when it was offered. A PV
// without an identity does not show that: it is upstream's, which offers any content. Nor does a PV
// that follows a wipe, which may leave a new filesystem.
func offeredEmpty(f Facts) bool {
	annotations := f.PV.Annotations
	hasIdentity := annotations[localpv.AnnIdentity] != ""
	wasWiped := annotations[localpv.AnnLastWipe] != ""
	return hasIdentity && !wasWiped && f.Class.DirtyVolumePolicy != settings.Offer
}

// wasWritten reports whether the volume was written to since f.Record.Writes was taken.
//
// If the two write counters cannot be compared, a pod that has the volume is assumed to have written
// to it. The exception is a device whose counter is zero: the pod's link may be left from before a
// reboot, and then may lead to any device.
func wasWritten(f Facts, hazards []diskprobe.Hazard) bool {
	was := f.Record.Writes
	now := f.Findings.Writes
	if now.Epoch != "" && now.Epoch == was.Epoch {
		return now.Sectors != was.Sectors
	}
	return usedByPod(hazards) && (now.Epoch == "" || now.Sectors > 0)
}

// classPolicy returns the reclaim policy of the StorageClass, or "" if the class does not exist.
func classPolicy(f Facts) v1.PersistentVolumeReclaimPolicy {
	if f.StorageClass == nil {
		return ""
	}
	return ptr.Deref(f.StorageClass.ReclaimPolicy, v1.PersistentVolumeReclaimDelete)
}

// offeredBlank reports whether an offered volume is known to contain no data. That is not known of a
// device that another provisioner offered, because only the ends of the device were read.
func offeredBlank(f Facts) bool {
	r := f.Record
	switch {
	case r.Phase != PhaseOffered:
		return false
	case r.Proof != nil:
		return true
	case !f.Findings.Empty:
		return false
	default:
		return f.Entry.Kind != diskprobe.Block || !r.Offer.Adopted
	}
}

// followClass returns the step that gives an unbound PV the reclaim policy of its class, and false if
// there is none. A change to Retain is always made. A change to Delete is made only if the class has
// changed and the volume is verified to be blank.
func followClass(f Facts) (Step, bool) {
	r := f.Record
	policy := f.PV.Spec.PersistentVolumeReclaimPolicy
	want := classPolicy(f)
	blank := offeredBlank(f)
	toRetain := want == v1.PersistentVolumeReclaimRetain && policy == v1.PersistentVolumeReclaimDelete
	classNowDeletes := want == v1.PersistentVolumeReclaimDelete && policy == v1.PersistentVolumeReclaimRetain
	// A policy that differs from the offer's was set by an operator, and is left unchanged.
	toDelete := classNowDeletes && blank && r.Offer.Policy == policy
	message := fmt.Sprintf("StorageClass %q has the reclaim policy %s", f.ClassName, want)
	switch {
	case !toRetain && !toDelete:
		return Step{}, false
	case !f.PatchDenied:
		return Step{Action: Rest, State: StateOffered, Message: message, Policy: want}, true
	case blank && localpv.Unbound(f.PV):
		return withdraw(message), true // The volume is then offered again with the new policy.
	}
	return Step{}, false // preserveReason protects the next claim's data
}

// Values of Record.Preserve.
const (
	preservedWritten = "was written to while no claim had it"
	preservedResidue = "was left neither blank nor usable by its last wipe"
	preservedInUse   = "was in use outside Kubernetes before any pod had it"
	preservedForeign = localvolume.PreservedForeign
	preservedClass   = "was claimed while its StorageClass had the reclaim policy Retain"
)

// preserveReason returns why the data of a claimed volume must survive the release, or "". In each
// case [offered] would have withdrawn or changed the PV, but the volume controller bound it first.
func preserveReason(f Facts, mismatched bool) string {
	r := f.Record
	offeredWithRetain := r.Offer != nil && r.Offer.Policy == v1.PersistentVolumeReclaimRetain
	classRetains := classPolicy(f) == v1.PersistentVolumeReclaimRetain
	switch {
	case r.Phase == PhaseOffered && classRetains && !offeredWithRetain:
		return preservedClass
	case mismatched || !awaitsFirstPod(f):
		return ""
	case slices.ContainsFunc(f.Usage.Hazards, func(h diskprobe.Hazard) bool { return h.Kind == diskprobe.InUse }):
		return preservedInUse
	case mustRecheckAtBinding(f) && f.Findings != nil && changedSinceOffer(f):
		return preservedWritten
	}
	return ""
}

// awaitsFirstPod reports whether no pod has been observed on the volume since it was offered.
func awaitsFirstPod(f Facts) bool {
	return f.Record.Offer != nil && f.CheckErr == nil && f.Usage.PodsVisible && !usedByPod(f.Usage.Hazards)
}

// mustRecheckAtBinding reports whether the claim is too new to have written anything. A change of the
// content then predates the claim, and must not be wiped at the claim's release.
func mustRecheckAtBinding(f Facts) bool {
	return f.JustBound && f.Record.Phase == PhaseOffered && f.Usage.Pod == "" && awaitsFirstPod(f)
}

func usedByPod(hazards []diskprobe.Hazard) bool {
	return slices.ContainsFunc(hazards, func(h diskprobe.Hazard) bool { return h.Pod })
}
