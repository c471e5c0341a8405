package lifecycle

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

// Facts are the inputs of [Decide] for one host path.
type Facts struct {
	Path  string
	Entry diskprobe.Entry
	// Class is the configuration that applies. Retired is set if the PV's own
	// class no longer covers Path.
	ClassName string
	Class     settings.Class
	Retired   bool
	// StorageClass is nil if it does not exist.
	StorageClass *storagev1.StorageClass
	// PV is nil if there is none. Inherited is [localpv.Inherited].
	PV        *v1.PersistentVolume
	Inherited bool
	// Record is that of the PV or, without a PV, of the entry's identity. It is
	// zero for a new volume.
	Record Record
	// Lookalike is the path of a dirty volume that is indistinguishable from this new entry.
	Lookalike string
	// WasExposed is set if the volume of a PV was [Exposed] to another PV's claim.
	WasExposed bool
	// Conflicts are the other users of the same storage.
	Conflicts []Conflict
	// Findings is nil until a Probe step has been executed.
	Findings *diskprobe.Findings
	// WipeRequested is set if an operator has requested the wipe of this entry.
	WipeRequested bool
}

// A Conflict is another entry or PV whose storage overlaps the volume's.
type Conflict struct {
	Path string
	// PV is nil if none is known on this node.
	PV *v1.PersistentVolume
}

func (c Conflict) String() string {
	if c.PV == nil {
		return fmt.Sprintf("shares its storage with %q", c.Path)
	}
	return fmt.Sprintf("shares its storage with PersistentVolume %s at %q", c.PV.Name, c.Path)
}

// An Action is the operation that a [Step] requests from the reconciler.
type Action string

// The actions. After Save and Probe the reconciler calls [Decide] again.
const (
	Rest     Action = "rest"     // do nothing until the facts change
	Save     Action = "save"     // persist Step.Record
	Probe    Action = "probe"    // fill in Facts.Findings
	Create   Action = "create"   // create the PV
	Withdraw Action = "withdraw" // delete the unbound PV
	Clean    Action = "clean"    // start or continue the cleaning
	Delete   Action = "delete"   // delete the released PV of a wiped volume
)

// A Step is the next action for a volume and the status to report meanwhile.
type Step struct {
	Action Action
	Record Record
	State  State
	// Reason is the reason of the event to emit, if any.
	Reason  string
	Message string
	// Capacity, if set, is the new, larger capacity of the PV.
	Capacity *resource.Quantity
}

// Decide returns the next step for a volume.
func Decide(f Facts) Step {
	if f.PV == nil {
		return withoutPV(f)
	}
	return withPV(f)
}

func rest(state State, reason, format string, args ...any) Step {
	return Step{Action: Rest, State: state, Reason: reason, Message: fmt.Sprintf(format, args...)}
}

// record returns f.Record updated with the current entry and class.
func (f Facts) record() Record {
	r := f.Record
	r.Path, r.Class = f.Path, f.Class
	if f.Entry.Err == nil && r.Identity.Compare(f.Entry.Identity) == diskprobe.Same {
		r.Identity = f.Entry.Identity
	}
	return r
}

func withPV(f Facts) Step {
	pv, r := f.PV, f.record().Observe(f.PV)
	if r.Identity == (diskprobe.Identity{}) {
		r.Identity = firstIdentity(f)
	}
	if recreated(f) {
		r.Identity = f.Entry.Identity
	}
	problem, mismatched := mismatch(f.Entry, r.Identity)
	if problem.Reason == ReasonUnidentified && f.WipeRequested && localpv.Reclaimable(pv) {
		r.Identity = f.Entry.Identity
	}
	claimed := func(c Conflict) bool { return c.PV != nil && !localpv.Unbound(c.PV) }
	if !mismatched && r.Phase == PhaseOffered && (f.WasExposed || slices.ContainsFunc(f.Conflicts, claimed)) {
		r.Phase, r.Proof = PhaseUsed, nil // through the other PV
	}

	switch {
	case !reflect.DeepEqual(r, f.Record):
		return Step{Action: Save, Record: r}
	case pv.DeletionTimestamp != nil && mismatched:
		return problem
	case pv.DeletionTimestamp != nil:
		return rest(stateOf(pv), "", "its PersistentVolume is being deleted")
	case r.Phase == PhaseWiped:
		return Step{Action: Delete, State: StateCleaning}
	case mismatched:
		// The data of a tmpfs or zram device disappeared with the device.
		dataGone := problem.Reason == ReasonReplaced && r.Identity.Volatile && localpv.Reclaimable(pv)
		if localpv.Unbound(pv) || dataGone {
			problem.Action = Withdraw
		}
		return problem
	case localpv.Unbound(pv):
		return unbound(f)
	case stateOf(pv) == StateReleased:
		return released(f)
	}
	return resized(f)
}

// recreated reports whether a bound tmpfs or zram volume was recreated after a reboot. Such a
// volume retains only its path, and its claim continues to use it.
func recreated(f Facts) bool {
	was, now := f.Record.Identity, f.Entry.Identity
	return f.Entry.Err == nil && stateOf(f.PV) == StateBound && was.Volatile && now.Volatile && was.Kind == now.Kind && was.Boot != now.Boot
}

// Exposed reports whether the claim of f.PV may have accessed a volume other than its own: the
// kubelet follows the path without checking where it leads.
func Exposed(f Facts) bool {
	r := f.Record
	settled := localpv.Reclaimable(f.PV) && (r.Phase == PhaseWiping || r.Phase == PhaseWiped) // the claim was deleted earlier
	return localpv.ClaimUID(f.PV) != "" && !settled && f.Entry.Err == nil && !recreated(f) &&
		r.Identity.Kind != "" && r.Identity.Compare(f.Entry.Identity) != diskprobe.Same
}

// firstIdentity returns the identity of a PV that has no record. Upstream's PVs have no identity
// annotation, so the volume at their path is trusted if it matches their mode and capacity;
// otherwise the identity is zero.
func firstIdentity(f Facts) diskprobe.Identity {
	if text, ok := f.PV.Annotations[localpv.AnnIdentity]; ok {
		if id, err := diskprobe.ParseIdentity(text); err == nil {
			return id
		}
		return diskprobe.Identity{}
	}
	capacity := f.PV.Spec.Capacity.Storage()
	switch {
	case f.Entry.Err != nil,
		f.Entry.Kind != diskprobe.Block && localpv.Mode(f.PV) == v1.PersistentVolumeBlock,
		f.Entry.Kind == diskprobe.Block && f.Entry.Size < capacity.Value(),
		f.Inherited && !localpv.Capacity(f.Entry.Size).Equal(*capacity):
		return diskprobe.Identity{}
	}
	return f.Entry.Identity
}

// mismatch reports whether entry is not provably the recorded volume.
func mismatch(entry diskprobe.Entry, recorded diskprobe.Identity) (Step, bool) {
	if entry.Err != nil {
		return rest(StateVanished, ReasonVanished, "%v", entry.Err), true
	}
	switch match := recorded.Compare(entry.Identity); {
	case recorded == diskprobe.Identity{} || match == diskprobe.Unknown:
		return rest(StateFailed, ReasonUnidentified,
			"cannot tell whether %s is the volume that was offered; once released, it is wiped only on request", entry.Identity.Describe()), true
	case match == diskprobe.Different:
		return rest(StateFailed, ReasonReplaced,
			"was %s and is now %s; put the volume back, or delete its PersistentVolume", recorded.Describe(), entry.Identity.Describe()), true
	}
	return Step{}, false
}

func stateOf(pv *v1.PersistentVolume) State {
	switch {
	case localpv.ClaimUID(pv) == "":
		return StateOffered
	case pv.Status.Phase == v1.VolumeReleased, pv.Status.Phase == v1.VolumeFailed:
		return StateReleased
	}
	return StateBound
}

func unbound(f Facts) Step {
	withdraw := func(why string) Step {
		return Step{Action: Withdraw, State: StateOffered, Reason: ReasonWithdrawn, Message: why}
	}
	if f.Record.Phase == PhaseWiping {
		return withdraw("became available before its wipe had finished")
	}
	if f.Retired {
		return withdraw(fmt.Sprintf("class %q is no longer configured for it", f.ClassName))
	}
	for _, c := range f.Conflicts {
		// Of two unbound PVs one is retained: the manually created one, else the first by name.
		if c.PV != nil && (!localpv.Unbound(c.PV) || c.PV.Annotations[localpv.AnnProvisionedBy] == "" || c.PV.Name < f.PV.Name) {
			return withdraw(c.String())
		}
	}
	// With a ClaimUID, an operator has removed the claimRef to pass the data on.
	if f.Record.Phase == PhaseUsed && f.Record.ClaimUID == "" {
		return withdraw("may hold a claim's data")
	}
	step := resized(f)
	if step.Reason == ReasonShrunk {
		step.Action = Withdraw
	}
	return step
}

func resized(f Facts) Step {
	state, was, now := stateOf(f.PV), f.PV.Spec.Capacity.Storage(), localpv.Capacity(f.Entry.Size)
	switch {
	case f.Entry.Size < was.Value():
		return rest(state, ReasonShrunk, "has shrunk from %s to %s", was, now)
	case now.Cmp(*was) <= 0:
		return Step{Action: Rest, State: state}
	case state == StateBound && (f.StorageClass == nil || !ptr.Deref(f.StorageClass.AllowVolumeExpansion, false)):
		return rest(state, ReasonGrown, "has grown from %s to %s; set allowVolumeExpansion in StorageClass %q to raise its capacity", was, now, f.ClassName)
	}
	step := rest(state, ReasonGrown, "has grown from %s to %s", was, now)
	step.Capacity = now
	return step
}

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
		if c.PV != nil && !localpv.Reclaimable(c.PV) {
			return rest(StateFailed, ReasonFailedDelete, "not wiped: %s", c)
		}
	}
	return Step{Action: Clean, State: StateCleaning}
}

func withoutPV(f Facts) Step {
	switch {
	case f.Entry.Err != nil && f.Record.Phase != "":
		return rest(StateVanished, "", "%v", f.Entry.Err)
	case f.Entry.Err != nil:
		return rest(unusable(f.Entry.Err), ReasonNotOffered, "%v", f.Entry.Err)
	case !f.Class.Accepts(f.Entry.Kind):
		return rest(StateIgnored, ReasonNotOffered, "is a mount point, but class %q has volumeMode Block", f.ClassName)
	case len(f.Conflicts) > 0:
		return rest(StateInUse, ReasonNotOffered, "%s", f.Conflicts[0])
	case f.Record.Phase != "" && !reflect.DeepEqual(f.record(), f.Record):
		return Step{Action: Save, Record: f.record()}
	case f.Record.Phase == PhaseWiping:
		return Step{Action: Clean, State: StateCleaning}
	case f.Findings == nil:
		return Step{Action: Probe}
	}
	if err := f.Findings.Check(f.Class.Allow); err != nil {
		system := func(h diskprobe.Hazard) bool {
			return h.Kind == diskprobe.SystemDisk && !slices.Contains(f.Class.Allow, h.Kind)
		}
		if slices.ContainsFunc(f.Findings.Hazards, system) {
			return rest(StateSystem, ReasonNotOffered, "%v", err)
		}
		return rest(StateInUse, ReasonNotOffered, "%v", err)
	}

	policy, why := evaluate(f)
	switch {
	case policy == settings.Wipe, policy == settings.Hold && f.WipeRequested:
		r := f.record()
		r.Phase, r.Identity, r.Proof = PhaseWiping, f.Entry.Identity, nil
		return Step{Action: Save, Record: r}
	case policy == settings.Hold:
		return rest(StateHeld, ReasonNotOffered, "%s", why)
	case f.StorageClass == nil:
		return rest(StateFree, ReasonNotOffered,
			"StorageClass %q does not exist; create it with provisioner kubernetes.io/no-provisioner and volumeBindingMode WaitForFirstConsumer", f.ClassName)
	}
	r := f.record()
	r.Phase, r.Identity, r.ClaimUID = PhaseOffered, f.Entry.Identity, ""
	return Step{Action: Create, Record: r, State: StateOffered}
}

// unusable distinguishes a stray entry from a broken disk.
func unusable(err error) State {
	for _, stray := range []error{fs.ErrNotExist, diskprobe.ErrNotMountPoint, diskprobe.ErrUnsupported, diskprobe.ErrNoCapacity, diskprobe.ErrBadName} {
		if errors.Is(err, stray) {
			return StateIgnored
		}
	}
	return StateFailed
}

// evaluate decides from content and history whether a volume without a PV is offered, wiped first,
// or held, and returns the reason for holding it.
//
// An empty filesystem is known to be empty. A device only appears empty, because only its ends are
// read, so its record takes precedence over the probe.
func evaluate(f Facts) (_ settings.Policy, why string) {
	r, found, policy := f.Record, f.Findings, f.Class.DirtyVolumePolicy
	device := f.Entry.Kind == diskprobe.Block
	untouched := found.Empty || device && r.Proof != nil && r.Proof.Content == found.Content
	dirty := r.Phase == PhaseUsed || r.Phase == PhaseUnsure
	switch {
	case !device && found.Empty, r.Phase == PhaseClean && untouched:
		return settings.Offer, ""
	case f.Lookalike != "":
		return settings.Hold, fmt.Sprintf("is indistinguishable from the used volume that was at %q; wipe it to have it offered", f.Lookalike)
	case r.Retain && (dirty || policy == settings.Wipe): // an adopted PV may have had a claim before
		return settings.Hold, "may hold data that is to be retained; wipe it to have it offered"
	case dirty && policy == settings.Wipe, r.Phase == PhaseUnsure && untouched:
		return settings.Wipe, ""
	case dirty:
		return settings.Hold, "may hold a claim's data; wipe it to have it offered"
	case found.Empty && policy != settings.Wipe:
		return settings.Offer, ""
	case device && !f.Class.AllowsSignatures(found.Signatures):
		return settings.Hold, fmt.Sprintf("is not empty (%s); wipe it, or set dirtyVolumePolicy and allowedSignatures %q", found.Content, found.Signatures)
	}
	return policy, fmt.Sprintf("is not empty (%s); wipe it, or set dirtyVolumePolicy", found.Content)
}
