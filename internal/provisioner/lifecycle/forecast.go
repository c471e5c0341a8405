package lifecycle

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// An Outcome is what happens to a volume when its claim is deleted.
type Outcome string

// The outcomes.
const (
	OutcomeWiped    Outcome = "wiped"
	OutcomeRetained Outcome = "retained"
	OutcomeBlocked  Outcome = "blocked" // it should be wiped, but needs an operator first
	OutcomeIgnored  Outcome = "ignored" // the provisioner does not manage the PV
)

// A Forecast is the Outcome for one PV.
type Forecast struct {
	PV      string                   `json:"pv"`
	Path    string                   `json:"path"`
	Phase   v1.PersistentVolumePhase `json:"phase"`
	Outcome Outcome                  `json:"outcome"`
	Reason  string                   `json:"reason"`
	// Withdrawal is why the provisioner would delete the unbound PV as soon as it starts, if it would.
	Withdrawal string `json:"withdrawal,omitempty"`
}

// Withdrawal returns why [Decide] would delete f.PV now without a wipe, or "". It assumes that the volume
// has not been written to since its record was saved.
func Withdrawal(f Facts) string {
	if !localpv.Unbound(f.PV) {
		return ""
	}
	f.Findings = &diskprobe.Findings{Empty: true, Writes: f.Record.Writes}
	if f.Record.Offer != nil {
		f.Findings.Digest = f.Record.Offer.Digest
	}
	if step := afterSaves(f); step.Action == Withdraw {
		return step.Message
	}
	return ""
}

// afterSaves follows the decisions until a step does more than save the record.
func afterSaves(f Facts) Step {
	step := Decide(f)
	for step.Action == Save {
		f.Record = step.Record
		f.History = step.Record
		step = Decide(f)
	}
	return step
}

// AtRelease returns what [Decide] would do if the claim of f.PV and its pods were deleted now.
func AtRelease(f Facts) (Outcome, string) {
	if why := Stale(f.PV, f.History, f.Node); why != nil {
		return OutcomeRetained, why.Cause
	}
	policy := f.PV.Spec.PersistentVolumeReclaimPolicy
	if policy != v1.PersistentVolumeReclaimDelete {
		return OutcomeRetained, fmt.Sprintf("its reclaim policy is %s", policy)
	}
	if localpv.Unbound(f.PV) && classPolicy(f) == v1.PersistentVolumeReclaimRetain {
		return OutcomeRetained, fmt.Sprintf("it is unbound and follows StorageClass %q, whose reclaim policy is Retain", f.ClassName)
	}

	blocker := lastingHazards(f)
	if localpv.ClaimUID(f.PV) == "" {
		blocker = diskprobe.Findings{Hazards: f.Usage.Hazards}.Check(f.Class.Allow)
	}

	// Simulate the release.
	f.PV = f.PV.DeepCopy()
	f.Usage = diskprobe.Usage{}
	f.JustBound = false
	f.ProblemAge = 0
	f.PV.Status.Phase = v1.VolumeReleased
	f.PV.DeletionTimestamp = nil
	if localpv.ClaimUID(f.PV) == "" {
		f.PV.Spec.ClaimRef = &v1.ObjectReference{UID: types.UID("forecast")}
	}

	switch step := afterSaves(f); {
	case step.State == StateHeld:
		return OutcomeRetained, step.Message
	case step.Action != Clean && step.Action != Delete:
		return OutcomeBlocked, step.Message
	case blocker != nil:
		return OutcomeBlocked, blocker.Error()
	}

	return OutcomeWiped, describeWipe(f) + conditionsOfWipe(f)
}

func describeWipe(f Facts) string {
	how := f.Class.Cleaner(f.Entry.Kind).Describe(f.Entry.Kind)
	switch {
	case f.Retired:
		return fmt.Sprintf("by %s; class %q is not configured for it", how, f.ClassName)
	case f.StorageClass == nil:
		return fmt.Sprintf("by %s, but not offered again: StorageClass %q does not exist", how, f.ClassName)
	}
	return fmt.Sprintf("by %s, and offered again", how)
}

// conditionsOfWipe returns what may yet stop a wipe that upstream's provisioner would complete, as further clauses.
func conditionsOfWipe(f Facts) (clauses string) {
	if f.Class.Cleaner(f.Entry.Kind).Custom(f.Entry.Kind) {
		clauses += "; the command must work in Holdfast's image, and its result is verified"
	}
	id := f.Entry.Identity
	rebooted := id
	rebooted.Boot += "+1"
	if id.Compare(rebooted) == diskprobe.Unknown {
		clauses += "; it has no stable ID, so after a reboot it is wiped only on request"
	}
	return clauses
}
