package lifecycle

import (
	"cmp"
	"reflect"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// Decide returns the next step for a volume. In each switch the first case that applies wins.
func Decide(f Facts) Step {
	if f.PV == nil {
		return withoutPV(f)
	}
	if why := Stale(f.PV, f.History, f.Node); why != nil {
		return stale(f, why)
	}
	return withPV(f)
}

// withPV decides about a volume whose PV is not stale. It first brings the record up to date.
func withPV(f Facts) Step {
	problem, mismatched := mismatch(f, expectedIdentity(f))
	// An operator may request the wipe of a released volume that cannot be identified, but not of a
	// volume that is provably another.
	mayBeOwnVolume := !mismatched || problem.Reason == ReasonUnidentified
	wipeGranted := f.WipeRequested && localpv.Reclaimable(f.PV) && mayBeOwnVolume && f.Unaccounted == ""
	isInUseByClaim := f.claimed() && !wipeGranted && !mismatched
	if isInUseByClaim && mustRecheckAtBinding(f) && f.Findings == nil {
		return Step{Action: Recheck}
	}

	deleting := f.PV.DeletionTimestamp != nil
	r := observedRecord(f, mismatched, wipeGranted)
	switch {
	case !reflect.DeepEqual(r, f.Record):
		return save(r)
	case deleting && mismatched:
		return problem
	case deleting:
		return rest(stateOf(f.PV), "", "its PersistentVolume is being deleted")
	case r.Phase == PhaseWiped:
		return Step{Action: Delete, State: StateCleaning}
	case mismatched:
		return missing(f, problem)
	case !f.claimed():
		return offered(f)
	case r.Preserve != "":
		return preserved(f)
	case localpv.Released(f.PV):
		return released(f)
	default:
		return inService(f)
	}
}

// observedRecord returns the record of a volume with a PV, updated from the facts. mismatched is the
// result of [mismatch]. wipeGranted is set if an operator's request for a wipe is accepted.
func observedRecord(f Facts, mismatched, wipeGranted bool) Record {
	r := f.record()
	r.Identity = expectedIdentity(f)
	if wipeGranted {
		r = r.surrendered(f.Entry.Identity)
	} else if f.claimed() {
		r.Preserve = cmp.Or(r.Preserve, preserveReason(f, mismatched))
		podSeen := !mismatched && f.CheckErr == nil && !awaitsFirstPod(f)
		if podSeen || r.Preserve != "" {
			r.Offer = nil
		}
	}

	r = r.Observe(f.PV)
	if f.Claim != nil {
		r.Ephemeral = Ephemeral(f.Claim)
	}
	if r.Phase == PhaseOffered && !mismatched && f.claimedElsewhere() {
		r = r.used()
	}
	return r
}

// expectedIdentity returns the volume that the path of the PV should lead to.
func expectedIdentity(f Facts) diskprobe.Identity {
	switch id := f.record().Identity; {
	case recreated(f):
		return f.Entry.Identity
	case id == diskprobe.Identity{}:
		return firstIdentity(f)
	default:
		return id
	}
}

// withoutPV decides about a volume that has no PV of this provisioner.
func withoutPV(f Facts) Step {
	if step, ok := stalled(f, StateFailed); ok && f.recorded() {
		return step
	}
	switch r := f.record(); {
	// These cases reject an entry that is not a volume of its own.
	case f.Entry.Err != nil && f.recorded():
		return rest(StateVanished, "", "%v", f.Entry.Err)
	case f.Entry.Err != nil:
		return rest(stateOfUnusable(f.Entry.Err), ReasonNotOffered, "%v", f.Entry.Err)
	case !f.Class.Accepts(f.Entry.Kind):
		return rest(StateIgnored, ReasonNotOffered, "is a mount point, but class %q has volumeMode Block", f.ClassName)
	case f.isUnwritable():
		return rest(StateFailed, ReasonNotOffered, unwritable)
	case len(f.Conflicts) > 0:
		return rest(StateInUse, ReasonNotOffered, "%s", f.Conflicts[0])

		// In these cases the record alone decides.
	case f.recorded() && !reflect.DeepEqual(r, f.Record):
		return save(r)
	case r.Replaces != nil:
		return Step{Action: Replace, State: StateBound}
	case r.Phase == PhaseWiping && r.Unproven && f.WipeRequested && f.Unaccounted == "":
		return save(r.surrendered(f.Entry.Identity))
	case r.Phase == PhaseWiping:
		return clean(f, StateInUse)
	case r.Recoverable() && f.Claim != nil && !f.WipeRequested:
		return inherit(f)

		// The remaining cases depend on the volume's content and on its users.
	case f.Findings == nil:
		return Step{Action: Probe}
	case f.writtenWhileIdle():
		return save(r.preserving(f.Entry.Identity, preservedWritten))
	case f.onSystemDisk():
		return rest(StateSystem, ReasonNotOffered, "%v", f.hazards())
	case f.hazards() != nil:
		return rest(StateInUse, ReasonNotOffered, "%v", f.hazards())
	default:
		return byContent(f)
	}
}
