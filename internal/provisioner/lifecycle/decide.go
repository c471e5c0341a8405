package lifecycle

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/cleaner"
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
	// SharedRetained is set if, in addition, that claim's data is to be retained.
	SharedRetained bool
	// Conflicts are the other users of the same storage.
	Conflicts []Conflict
	// ConflictsErr is set if Conflicts may be incomplete, because a path could not be resolved.
	ConflictsErr error
	// Findings is nil until a Probe or Recheck step has been executed.
	Findings *diskprobe.Findings
	// WipeRequested is set if an operator has requested the wipe of this entry.
	WipeRequested bool

	// Usage is set if there is a PV or a wipe is due. It is at least as recent as Findings.
	Usage diskprobe.Usage
	// CheckErr is the error that prevented Usage or a Recheck step.
	CheckErr error
	// JustBound is set if the PV was claimed too recently for a pod to have used it and left.
	JustBound bool
	// PatchDenied is set if RBAC does not permit changing the PV.
	PatchDenied bool

	// ProblemAge is how long Path has led to Entry, or to its error.
	ProblemAge time.Duration
	// OriginalAttached is set if Entry has replaced a volume that is still present elsewhere.
	OriginalAttached bool
	// ReplacementBlank is set once a Verify step has succeeded.
	ReplacementBlank bool
}

// A Conflict is another entry or PV whose storage overlaps the volume's.
type Conflict struct {
	Path string
	// PV is nil if none is known on this node.
	PV *v1.PersistentVolume
	// Pool indicates that Path is a pool of directory volumes.
	Pool bool
	// Ambiguous indicates that it is unknown whether Path is the same disk.
	Ambiguous bool
}

func (c Conflict) String() string {
	switch {
	case c.Pool:
		return fmt.Sprintf("shares its storage with the directory volumes in %q", c.Path)
	case c.Ambiguous:
		return fmt.Sprintf("has the same serial number as %q, and may be the same disk; remove one of the two entries", c.Path)
	case c.PV == nil:
		return fmt.Sprintf("shares its storage with %q", c.Path)
	}
	return fmt.Sprintf("shares its storage with PersistentVolume %s at %q", c.PV.Name, c.Path)
}

// An Action is the operation that a [Step] requests from the reconciler.
type Action string

// The actions. After Save, Probe, Recheck and ResetRoot, and after Clean and Verify have
// succeeded, the reconciler calls [Decide] again.
const (
	Rest       Action = "rest"        // do nothing until the facts change
	Save       Action = "save"        // persist Step.Record
	Probe      Action = "probe"       // fill in Facts.Findings for a volume without a PV
	Recheck    Action = "recheck"     // fill in Facts.Findings for a volume with a PV
	ResetRoot  Action = "reset root"  // reset the root directory of an empty mount point, then persist Step.Record
	Verify     Action = "verify"      // start or continue reading a replacement device
	ReportLoss Action = "report loss" // apply the lostVolumePolicy
	Create     Action = "create"      // create the PV
	Withdraw   Action = "withdraw"    // delete the PV without a wipe
	Clean      Action = "clean"       // start or continue the cleaning
	Delete     Action = "delete"      // delete the released PV of a wiped volume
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
	// Policy, if set, is the new reclaim policy of the PV.
	Policy v1.PersistentVolumeReclaimPolicy
	// Confirm indicates that Record is valid only if the PV was still unclaimed after the findings
	// were read. The reconciler must confirm that with the API.
	Confirm bool
	// Poll requests another sync with backoff, and RetryAfter, if positive, one after that time.
	Poll       bool
	RetryAfter time.Duration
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

func poll(step Step) Step {
	step.Poll = true
	return step
}

// record returns f.Record updated with the current entry and class.
func (f Facts) record() Record {
	r := f.Record
	if r.Path != f.Path {
		r.Checkpoint = cleaner.Checkpoint{} // it may have been used in between
	}
	r.Path, r.Class = f.Path, f.Class
	if f.Entry.Err == nil && r.Identity.Compare(f.Entry.Identity) == diskprobe.Same {
		r.Identity = f.Entry.Identity
	}
	return r
}

func withPV(f Facts) Step {
	pv, r := f.PV, f.record()
	if r.Identity == (diskprobe.Identity{}) {
		r.Identity = firstIdentity(f)
	}
	if recreated(f) {
		r.Identity = f.Entry.Identity
	}
	problem, mismatched := mismatch(f.Entry, r.Identity)
	if f.WipeRequested && localpv.Reclaimable(pv) && (!mismatched || problem.Reason == ReasonUnidentified) {
		r.Identity, r.Preserve, r.Offer = f.Entry.Identity, "", nil
	} else if localpv.ClaimUID(pv) != "" {
		if !mismatched && mustRecheckAtBinding(f) && f.Findings == nil {
			return Step{Action: Recheck}
		}
		r.Preserve = cmp.Or(r.Preserve, preserveReason(f, mismatched))
		if r.Preserve != "" || !mismatched && f.CheckErr == nil && !awaitsFirstPod(f) {
			r.Offer = nil
		}
	}
	r = r.Observe(pv)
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
		return missing(f, problem)
	case stateOf(pv) == StateOffered:
		return offered(f)
	case r.Preserve != "":
		return preserved(f)
	case stateOf(pv) == StateReleased:
		return released(f)
	}
	return inService(f)
}

// preserved changes the reclaim policy of a claimed PV to Retain. Where RBAC does not permit that,
// the record alone prevents the wipe.
func preserved(f Facts) Step {
	step := rest(StateBound, ReasonPreserved, "%s, so its data is retained when the claim is deleted", f.Record.Preserve)
	if stateOf(f.PV) == StateReleased {
		step = rest(StateHeld, ReasonPreserved, "%s, so its data is retained; wipe it to have it offered", f.Record.Preserve)
	}
	step.Policy = v1.PersistentVolumeReclaimRetain
	return step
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
			"cannot determine whether %s is the volume that was offered; once released, it is wiped only on request", entry.Identity.Describe()), true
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

// inService reports what needs attention on an offered or bound volume.
func inService(f Facts) Step {
	step := resized(f)
	if err := lastingHazards(f); err != nil && step.Reason == "" && !f.Record.Retain {
		return rest(step.State, ReasonWipeBlocked, "will not be wiped at its release: %v", err)
	}
	return step
}

// lastingHazards returns the hazards that would remain after the volume's pods have stopped.
func lastingHazards(f Facts) error {
	hazards := slices.DeleteFunc(slices.Clone(f.Usage.Hazards), func(h diskprobe.Hazard) bool { return h.Kind == diskprobe.InUse })
	return diskprobe.Findings{Hazards: hazards}.Check(f.Class.Allow)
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
		if c.Pool || c.PV != nil && (!localpv.Reclaimable(c.PV) || !localpv.Discovered(c.PV)) {
			return rest(StateFailed, ReasonFailedDelete, "not wiped: %s", c)
		}
	}
	if f.SharedRetained {
		return rest(StateHeld, ReasonPreserved, "may hold data of another PersistentVolume's claim that is to be retained; wipe it to have it offered")
	}
	return clean(f, StateReleased)
}

// clean starts the wipe once no pod has the volume. A pod's containers can outlive the Pod object
// and the claim, for example after a forced deletion.
func clean(f Facts, waiting State) Step {
	switch i := slices.IndexFunc(f.Usage.Hazards, func(h diskprobe.Hazard) bool { return h.Pod }); {
	case f.CheckErr != nil:
		return poll(rest(waiting, "", "not wiped yet: %v", f.CheckErr))
	case f.ConflictsErr != nil:
		return poll(rest(waiting, "", "not wiped yet: %v", f.ConflictsErr))
	case i >= 0:
		return poll(rest(waiting, ReasonInUse, "not wiped yet: %s", f.Usage.Hazards[i].Detail))
	case f.Usage.Pod != "":
		return poll(rest(waiting, ReasonInUse, "not wiped yet: the kubelet still has it set up for the pod with UID %s", f.Usage.Pod))
	}
	return Step{Action: Clean, State: StateCleaning}
}

func withoutPV(f Facts) Step {
	if step, ok := stalled(f, StateFailed); ok && f.Record.Phase != "" {
		return step
	}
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
		return clean(f, StateInUse)
	case f.Findings == nil:
		return Step{Action: Probe}
	case (f.Record.Phase == "" || f.Record.Phase == PhaseClean) && written(f, f.Findings.Hazards):
		r := f.record()
		r.Phase, r.Identity, r.Proof, r.Retain, r.Preserve = PhaseUsed, f.Entry.Identity, nil, true, preservedWritten
		return Step{Action: Save, Record: r}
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
		r := f.record() // Findings.Root is not recorded: it may be a tenant's, like the files
		r.Phase, r.Identity, r.Proof, r.Preserve = PhaseWiping, f.Entry.Identity, nil, ""
		return Step{Action: Save, Record: r}
	case policy == settings.Hold:
		return rest(StateHeld, ReasonNotOffered, "%s", why)
	case f.Record.dirty(): // an empty mount point
		r := f.record()
		r.Phase, r.Preserve = PhaseClean, ""
		return Step{Action: ResetRoot, Record: r}
	case f.StorageClass == nil:
		return rest(StateFree, ReasonNotOffered,
			"StorageClass %q does not exist; create it with provisioner kubernetes.io/no-provisioner and volumeBindingMode WaitForFirstConsumer", f.ClassName)
	}
	r := f.record()
	r.Phase, r.Identity, r.ClaimUID = PhaseOffered, f.Entry.Identity, ""
	r.Offer, r.Writes, r.Root = &Offer{Digest: f.Findings.Digest, Policy: classPolicy(f)}, f.Findings.Writes, f.Findings.Root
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
	untouched := found.Empty || device && r.Proof.matches(found, f.Class.VolumeMode)
	dirty := r.dirty()
	switch {
	case !device && found.Empty, r.Phase == PhaseClean && untouched:
		return settings.Offer, ""
	case f.Lookalike != "":
		return settings.Hold, fmt.Sprintf("is indistinguishable from the used volume that was at %q; wipe it to have it offered", f.Lookalike)
	case r.Preserve != "":
		return settings.Hold, r.Preserve + "; wipe it to have it offered"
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
