package lifecycle

import (
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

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
	Replace    Action = "replace"     // create the PV in place of Record.Replaces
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
	// Code and Hint are as in [Status].
	Code health.Code
	Hint shellword.Remedy
	// Capacity, if set, is the new, larger capacity of the PV.
	Capacity *resource.Quantity
	// Policy, if set, is the new reclaim policy of the PV.
	Policy v1.PersistentVolumeReclaimPolicy
	// Heir, if set, is the claim that a new PV is bound to, along with the volume's data.
	Heir *v1.PersistentVolumeClaim
	// Confirm indicates that Record is valid only if the PV was still unclaimed after the findings
	// were read. The reconciler must confirm that with the API.
	Confirm bool
	// Poll requests another sync with backoff, and RetryAfter, if positive, one after that time.
	Poll       bool
	RetryAfter time.Duration
}

// rest returns a step that only reports a state. If reason is not empty, an event is emitted.
func rest(state State, reason, format string, args ...any) Step {
	return Step{Action: Rest, State: state, Reason: reason, Message: fmt.Sprintf(format, args...)}
}

func poll(step Step) Step {
	step.Poll = true
	return step
}

func save(r Record) Step { return Step{Action: Save, Record: r} }
