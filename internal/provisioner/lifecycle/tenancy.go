package lifecycle

import (
	"cmp"
	"fmt"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	helpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/localvolume"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	// AnnRecover on a new claim names the data of an earlier claim in its namespace, as pvc-UID.
	AnnRecover = "holdfast.dev/recover-volume"
	// RecoverNone is the value of AnnRecover that requests an empty volume although data is retained
	// for the claim's name.
	RecoverNone = "none"
	// AnnAcceptContents is "true" on a claim that has the data that the operator wants.
	AnnAcceptContents = "holdfast.dev/accept-contents"
)

// A Node is the installation that the provisioner serves. The zero value is a node of a cluster.
type Node struct {
	// Standalone indicates a standalone node. All its claims belong to one owner, so a new claim is
	// entitled to the data of an earlier claim of the same name.
	Standalone bool
	// ID differs between a standalone node and a copy of it.
	ID string
	// New indicates that the node never ran Holdfast 0.2.0, whose PVs have no [localpv.AnnNodeID].
	New bool
	// Command is the command line that runs a command of this provisioner in a cluster. It may be empty.
	Command shellword.Line
}

// ImageProgram is the provisioner's path in its container image.
const ImageProgram = "/local-provisioner"

// CommandInPod returns the command line that runs the provisioner in its pod. If the pod is not known, it has a
// placeholder for the name.
func CommandInPod(namespace, pod string) shellword.Line {
	command := shellword.Command("kubectl exec -it")
	if namespace != "" {
		command = command.Flag("-n", namespace)
	}
	return command.Arg(cmp.Or(pod, "POD")).Flag("--", ImageProgram)
}

// VolumeCommand returns one of the operator's commands for volumes, such as "wipe".
func (n Node) VolumeCommand(args ...string) shellword.Line {
	if n.Standalone {
		return shellword.Command("holdfast disks", args...)
	}
	return cmp.Or(n.Command, CommandInPod("", "")).Arg(args...)
}

// Foreign reports whether pv was created by another standalone node.
func (n Node) Foreign(pv *v1.PersistentVolume) bool {
	id := pv.Annotations[localpv.AnnNodeID]
	// A PV without the annotation is this node's if the node once ran 0.2.0.
	isUnmarkedOwn := id == "" && !n.New
	return n.ID != "" && id != n.ID && !isUnmarkedOwn
}

// A Tenant is the last claim that had a volume, disk or directory.
type Tenant struct {
	// Claim is the claim's NAMESPACE/NAME.
	Claim string
	// Volume is the value of AnnRecover that selects the claim's data.
	Volume string
	// VolumeName is what a new claim must have as its volumeName, or "". Without it, a cluster's volume
	// controller may bind the claim to a free disk.
	VolumeName string
	// Released is set once the claim's deletion was observed.
	Released bool
	// Ephemeral is set if the claim is a pod's generic ephemeral volume.
	Ephemeral bool
}

// Owns reports whether the data still belongs to the claim's name: the claim was not seen to be
// deleted, and is not ephemeral.
func (t Tenant) Owns() bool { return t.Claim != "" && !t.Released && !t.Ephemeral }

// Abandoned reports whether the data is that of an ephemeral volume whose pod has disappeared along
// with its API objects. The result is valid only for a volume that has no PV.
func (t Tenant) Abandoned() bool { return t.Ephemeral && !t.Released }

// Entitles reports whether a new claim is to get the data of t.
func (n Node) Entitles(claim *v1.PersistentVolumeClaim, t Tenant) bool {
	if named := claim.Annotations[AnnRecover]; named != "" {
		return named == t.Volume && strings.HasPrefix(t.Claim, claim.Namespace+"/")
	}
	return n.Standalone && t.Owns() && t.Claim == claim.Namespace+"/"+claim.Name
}

// RecoveryHint says how a claim gets the data of t.
func (n Node) RecoveryHint(t Tenant) shellword.Remedy {
	if n.Standalone && t.Owns() {
		return shellword.Remedyf("to get the data back, create the claim %s again", t.Claim)
	}
	return shellword.Remedyf("to get the data of claim %s back, create a claim in its namespace with the annotation %s=%s", t.Claim, AnnRecover, t.Volume)
}

// replaceClaim says what to do about a bound claim, which cannot change its volume.
const replaceClaim = "if the claim exists with another volume, first delete it and its pods, which erases that volume unless its reclaim policy is Retain"

// HeldHint is the remedy for the data of t, which is at path and has no PV. Another claim of the same name may have
// been bound since.
func (n Node) HeldHint(t Tenant, path string) shellword.Remedy {
	if n.Standalone && t.Owns() {
		return shellword.Remedyf("to get the data back, create the claim %s again, and run a pod that uses it (%s); or create another claim in its namespace with the annotation %s=%s; or, %s",
			t.Claim, replaceClaim, AnnRecover, t.Volume, n.wipeHint(path))
	}
	return shellword.Remedyf("to get the data of claim %s back, %s; or, %s", t.Claim, annotatedClaim(t), n.wipeHint(path))
}

// wipeHint says how to erase the volume at path. On a standalone node it has no command, because a command in a
// remedy of "holdfast status" must be safe to run without a decision.
func (n Node) wipeHint(path string) shellword.Remedy {
	if n.Standalone {
		return "if you no longer need the data, wipe the volume"
	}
	return shellword.Remedyf("to erase the data, run %q", n.VolumeCommand("wipe", path))
}

// RetainedHint says how a claim gets the data of t, which pv retains after its release.
func (n Node) RetainedHint(pv *v1.PersistentVolume, t Tenant) shellword.Remedy {
	return shellword.Remedyf("to get the data back, %s, and then %s", n.DeleteRetainedHint(pv), annotatedClaim(t))
}

// DeleteRetainedHint says how to free the data of a released PV whose reclaim policy is Retain.
func (n Node) DeleteRetainedHint(pv *v1.PersistentVolume) shellword.Remedy {
	kubectl := shellword.Command("kubectl")
	if n.Standalone {
		kubectl = shellword.Command("holdfast kubectl")
	}
	return shellword.Remedyf("run %q, which erases nothing", kubectl.Arg("delete", "pv", pv.Name))
}

func annotatedClaim(t Tenant) string {
	namespace, _, _ := strings.Cut(t.Claim, "/")
	fields := fmt.Sprintf("the annotation %s=%s", AnnRecover, t.Volume)
	if t.VolumeName != "" {
		fields += " and the volumeName " + t.VolumeName
	}
	return fmt.Sprintf("create a claim in namespace %s with %s (%s)", namespace, fields, replaceClaim)
}

// Ephemeral reports whether claim is a pod's generic ephemeral volume.
func Ephemeral(claim *v1.PersistentVolumeClaim) bool {
	owner := metav1.GetControllerOfNoCopy(claim)
	return owner != nil && owner.APIVersion == "v1" && owner.Kind == "Pod" && strings.HasPrefix(claim.Name, owner.Name+"-")
}

// Tenant returns the last claim of the volume.
func (r Record) Tenant() Tenant {
	return Tenant{Claim: r.Claim, Volume: "pvc-" + string(r.ClaimUID), Released: r.Released, Ephemeral: r.Ephemeral}
}

// Recoverable reports whether the volume contains the data of a known claim.
func (r Record) Recoverable() bool { return r.Phase == PhaseUsed && r.Claim != "" }

// inherit binds a volume without a PV to the claim that is entitled to its data.
func inherit(f Facts) Step {
	claim := f.Claim
	capacity := localpv.Capacity(f.Entry.Size)
	var requirement shellword.Remedy
	switch {
	case f.StorageClass == nil, helpers.GetPersistentVolumeClaimClass(claim) != f.ClassName:
		requirement = shellword.Remedyf("the storageClassName %q, which must exist", f.ClassName)
	case claim.Spec.Resources.Requests.Storage().Cmp(*capacity) > 0:
		requirement = shellword.Remedyf("a size of at most %s", capacity)
	case ptr.Deref(claim.Spec.VolumeMode, v1.PersistentVolumeFilesystem) != f.Class.VolumeMode:
		requirement = shellword.Remedyf("the volumeMode %s", f.Class.VolumeMode)
	default:
		return Step{Action: Create, Record: f.record(), State: StateBound, Heir: claim}
	}

	step := poll(rest(StateHeld, ReasonNotOffered, "contains the data that claim %s/%s waits for, but the claim does not fit", claim.Namespace, claim.Name))
	step.Code = health.VolumeHeld
	step.Hint = shellword.Remedyf("create the claim again with %s, or annotate it with %s=%s to get an empty volume", requirement, AnnRecover, RecoverNone)
	return step
}

// A StaleError says why a PV contradicts the record of its volume. Such a PV permits no mount,
// offer or wipe.
type StaleError struct {
	Cause string
	Hint  shellword.Remedy
}

func (e *StaleError) Error() string { return e.Cause + "; " + string(e.Hint) }

// Stale returns nil if pv agrees with the record r. r is the PV's own record or, if the PV has
// none, the record of the volume that it names, or zero.
func Stale(pv *v1.PersistentVolume, r Record, node Node) *StaleError {
	switch verdict := r.Ownership().Compare(pv); {
	case verdict == localvolume.Current:
		return nil
	case verdict == localvolume.Unrecorded:
		return node.CheckOrigin(pv)
	case !r.Describes(pv) && r.Phase == PhaseUsed && localpv.Bound(pv) && node.Retains(r.Tenant(), pv):
		// The PV is not the recorded one, but the data is retained for the name of its claim.
		return nil
	}

	if r.Recoverable() {
		return node.Outdated(pv, r.Tenant())
	}
	return node.Outdated(pv, Tenant{})
}

// Retains reports whether the data of t is retained for the name of the claim that pv refers to.
func (n Node) Retains(t Tenant, pv *v1.PersistentVolume) bool {
	return n.Standalone && t.Owns() && t.Claim == localpv.ClaimName(pv)
}

// CheckOrigin returns an error if pv, of which this node has no record, is another node's.
func (n Node) CheckOrigin(pv *v1.PersistentVolume) *StaleError {
	if !n.Foreign(pv) {
		return nil
	}
	return &StaleError{
		Cause: "was copied from another node, which may still use its volume",
		Hint: shellword.Remedyf("%s; or, if that node is gone, keep the volume with %q",
			n.UnbindHint(pv), shellword.Command("holdfast kubectl annotate --overwrite pv", pv.Name, localpv.AnnNodeID+"="+n.ID)),
	}
}

// UnbindHint says how to get rid of a PV that has no data of its own, and of its claim.
func (n Node) UnbindHint(pv *v1.PersistentVolume) shellword.Remedy {
	if n.Standalone {
		return shellword.Remedyf("run %q to delete the PersistentVolume and replace its claim, which erases nothing", shellword.Command("holdfast disks unbind", pv.Name))
	}
	return "delete the claim, if it exists, and then the PersistentVolume, which erases nothing"
}

// Outdated returns the error for a PV that is older than its volume's record, or is a copy. t is
// zero if the volume contains no known claim's data.
func (n Node) Outdated(pv *v1.PersistentVolume, t Tenant) *StaleError {
	if pv.Status.Phase == v1.VolumePending && localpv.ClaimUID(pv) != "" {
		// It may be about to be bound to the claim that owns the data, which must then not be deleted.
		return &StaleError{Cause: "was recreated, and is not bound yet", Hint: "wait until the volume controller has bound or released it"}
	}

	e := &StaleError{
		Cause: "comes from an older backup or an export, and its volume has been wiped or used since",
		Hint:  n.UnbindHint(pv),
	}
	if t.Claim != "" {
		e.Cause = "comes from an older backup or an export, and its volume contains the data of claim " + t.Claim
		e.Hint += "; then, " + n.RecoveryHint(t)
	}
	return e
}

// OldNodeNameError returns the error for a volume whose PV was created under an earlier name of the node.
func OldNodeNameError(pv *v1.PersistentVolume) error {
	return fmt.Errorf("its PersistentVolume %s was created for another node name, and may have a claim's data; "+
		`recreate the PersistentVolume for this node: see "Renamed nodes" in docs/cluster/provisioner.md`, pv.Name)
}

// stale decides about a PV that contradicts the record of its volume. Nothing about the PV is
// recorded, except that another node's volume must not be mistaken for a new volume.
func stale(f Facts, why *StaleError) Step {
	present := f.Entry.Err == nil && firstIdentity(f).Compare(f.Entry.Identity) == diskprobe.Same
	switch {
	case f.History.Phase == "" && present:
		return save(f.record().preserving(f.Entry.Identity, preservedForeign))
	case localpv.Unbound(f.PV) && f.PV.DeletionTimestamp == nil:
		return withdraw(why.Cause)
	case !localpv.Bound(f.PV) && f.PV.DeletionTimestamp != nil: // The deletion needs no operator.
		return rest(StateReleased, ReasonStale, "%s; it is being deleted", why.Cause)
	}
	step := rest(StateFailed, ReasonStale, "%s", why.Cause)
	step.Code = health.VolumeStale
	step.Hint = why.Hint
	return step
}
