package lifecycle

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// preserved decides about a claimed PV whose [Record.Preserve] is set. The step changes the reclaim
// policy to Retain. Where RBAC does not permit that, the record alone prevents the wipe.
func preserved(f Facts) Step {
	step := rest(StateBound, ReasonPreserved, "%s, so its data is retained when the claim is deleted", f.Record.Preserve)
	if stateOf(f.PV) == StateReleased {
		step = rest(StateHeld, ReasonPreserved, "%s, so its data is retained; wipe it to have it offered", f.Record.Preserve)
	}
	step.Policy = v1.PersistentVolumeReclaimRetain
	return step
}

// stateOf returns the state that follows from the PV alone.
func stateOf(pv *v1.PersistentVolume) State {
	switch {
	case localpv.ClaimUID(pv) == "":
		return StateOffered
	case localpv.Released(pv):
		return StateReleased
	}
	return StateBound
}

// inService reports what needs attention on an offered or bound volume.
func inService(f Facts) Step {
	if f.isUnwritable() {
		step := rest(stateOf(f.PV), ReasonReadOnly, unwritable)
		step.Code = health.VolumeFailed
		return step
	}
	if f.Entry.FilesystemFailed {
		step := rest(stateOf(f.PV), ReasonReadOnly, "has a filesystem that has failed, and accepts no writes; "+
			"read the kernel's log, stop the volume's pods, and repair the filesystem before you start them again")
		step.Code = health.VolumeFailed
		return step
	}

	step := checkSize(f)
	err := lastingHazards(f)
	if err != nil && step.Reason == "" && !f.Record.Retain {
		return rest(step.State, ReasonWipeBlocked, "will not be wiped at its release: %v", err)
	}
	return step
}

// lastingHazards returns the reasons against a wipe ([diskprobe.Hazard]) that would remain after the
// volume's pods have stopped.
func lastingHazards(f Facts) error {
	hazards := slices.DeleteFunc(slices.Clone(f.Usage.Hazards), func(h diskprobe.Hazard) bool { return h.Kind == diskprobe.InUse })
	return diskprobe.Findings{Hazards: hazards}.Check(f.Class.Allow)
}

// checkSize compares the volume's size with the capacity of its PV. If the volume has grown, the step
// raises the capacity, unless the PV is bound and its class does not allow expansion.
func checkSize(f Facts) Step {
	state := stateOf(f.PV)
	was := f.PV.Spec.Capacity.Storage()
	now := localpv.Capacity(f.Entry.Size)
	isExpandable := f.StorageClass != nil && ptr.Deref(f.StorageClass.AllowVolumeExpansion, false)
	switch {
	case f.Entry.Size < was.Value() && !sharesSpace(f.Entry.Identity):
		return rest(state, ReasonShrunk, "has shrunk from %s to %s", was, now)
	case now.Cmp(*was) <= 0:
		return Step{Action: Rest, State: state}
	case state == StateBound && !isExpandable:
		return rest(state, ReasonGrown, "has grown from %s to %s; set allowVolumeExpansion in StorageClass %q to raise its capacity", was, now, f.ClassName)
	}
	step := rest(state, ReasonGrown, "has grown from %s to %s", was, now)
	step.Capacity = now
	return step
}

// sharesSpace reports whether a volume is a filesystem without a device of its own, such as a ZFS dataset or an
// NFS export. Its size falls whenever its neighbours grow.
func sharesSpace(id diskprobe.Identity) bool {
	return id.Kind == diskprobe.Filesystem && id.Device == 0 && !id.Volatile
}

// released decides about a PV whose claim was deleted.
func released(f Facts) Step {
	switch policy := f.PV.Spec.PersistentVolumeReclaimPolicy; {
	case policy == v1.PersistentVolumeReclaimRetain:
		return rest(StateReleased, "", "retained; set its reclaim policy to Delete to have it wiped")
	case policy == v1.PersistentVolumeReclaimRecycle:
		return rest(StateReleased, ReasonUnsupportedPolicy, "Volume has unsupported PersistentVolumeReclaimPolicy: Recycle")
	case policy != v1.PersistentVolumeReclaimDelete:
		return rest(StateReleased, ReasonUnknownPolicy, "Volume has unrecognized PersistentVolumeReclaimPolicy")
	case !localpv.Reclaimable(f.PV):
		return rest(StateFailed, "", "its PersistentVolume has failed: %s", f.PV.Status.Message)
	}

	for _, c := range f.Conflicts {
		// Only another discovered PV that is itself due to be wiped may share the storage.
		sharedWithLivePV := c.PV != nil && (!localpv.Reclaimable(c.PV) || !localpv.Discovered(c.PV))
		if c.Pool || sharedWithLivePV {
			return rest(StateFailed, ReasonFailedDelete, "not wiped: %s", c)
		}
	}

	switch {
	case f.SharedRetained && f.Unaccounted != "":
		return poll(rest(StateFailed, ReasonFailedDelete, "not wiped: %s", unaccounted(f)))
	case f.SharedRetained:
		return rest(StateHeld, ReasonPreserved, "may contain data of another PersistentVolume's claim that is to be retained; wipe it to have it offered")
	}
	return clean(f, StateReleased)
}

// clean starts the wipe once no pod has the volume. A pod's containers can outlive the Pod object
// and the claim, for example after a forced deletion. waiting is the state to report until then.
func clean(f Facts, waiting State) Step {
	podHazard := slices.IndexFunc(f.Usage.Hazards, func(h diskprobe.Hazard) bool { return h.Pod })
	switch {
	case f.Entry.ReadOnly:
		return rest(StateFailed, ReasonFailedDelete, "not wiped: %v", diskprobe.ErrReadOnly)
	case f.Record.Unproven:
		return unidentified(f)
	case f.CheckErr != nil:
		return poll(rest(waiting, "", "not wiped yet: %v", f.CheckErr))
	case f.ConflictsErr != nil:
		return poll(rest(waiting, "", "not wiped yet: %v", f.ConflictsErr))
	case podHazard >= 0:
		return poll(rest(waiting, ReasonInUse, "not wiped yet: %s", f.Usage.Hazards[podHazard].Detail))
	case f.Usage.Pod != "":
		return poll(rest(waiting, ReasonInUse, "not wiped yet: the kubelet still has it set up for the pod with UID %s", f.Usage.Pod))
	}
	return Step{Action: Clean, State: StateCleaning}
}
