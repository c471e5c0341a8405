package lifecycle

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
	"github.com/holdfast-dev/holdfast/internal/provisioner/settings"
)

const (
	// stallTolerance is how long a volume may be unresponsive before it counts as vanished. The
	// kernel's own error recovery for a disk takes 30 seconds or more.
	stallTolerance = time.Minute
	// releasedGracePeriod is how long the replacement of a released volume must have been in place.
	// The PV is withdrawn only after that time. It is short, because no data depends on it.
	releasedGracePeriod = 10 * time.Second
)

// stalled returns the step for a volume that has only recently stopped responding.
func stalled(f Facts, state State) (Step, bool) {
	step := poll(rest(state, "", "%v; waiting", f.Entry.Err))
	step.RetryAfter = stallTolerance - f.ProblemAge
	return step, errors.Is(f.Entry.Err, diskprobe.ErrTimeout) && step.RetryAfter > 0
}

// missing decides about a PV whose path does not lead to its volume. problem is from [mismatch].
func missing(f Facts, problem Step) Step {
	if step, ok := stalled(f, stateOf(f.PV)); ok {
		return step
	}
	replaced := problem.Reason == ReasonReplaced
	reclaimable := localpv.Reclaimable(f.PV)
	grace := releasedGracePeriod
	volatileDataIsGone := replaced && reclaimable && f.Record.Identity.Volatile
	checksIdentity := f.PV.Annotations[localpv.AnnSkipIdentityCheck] != "true"
	switch {
	case localpv.Unbound(f.PV), volatileDataIsGone:
		problem.Action = Withdraw
		return problem
	case !replaced || f.Entry.ReadOnly || len(f.Conflicts) > 0:
		return problem
	case stateOf(f.PV) == StateBound && !f.OriginalAttached && checksIdentity:
		grace = cmp.Or(f.Class.LostVolumeGracePeriod.Duration, settings.DefaultLostVolumeGracePeriod)
	case !reclaimable || f.Record.Phase != PhaseWiping:
		return problem
	}

	// Another volume is at the path, and the PV is either bound or due to be wiped. The original counts
	// as lost once the replacement has outlasted the grace period, and is unused and empty.
	problem = poll(problem)
	switch {
	case f.ProblemAge < grace:
		problem.RetryAfter = grace - f.ProblemAge
		return problem
	case f.CheckErr != nil || diskprobe.Findings{Hazards: f.Usage.Hazards}.Check(f.Class.Allow) != nil:
		return problem
	case f.Findings == nil:
		return Step{Action: Recheck}
	case !f.Findings.Empty:
		return problem
	}

	replacement := fmt.Sprintf("was %s and has been replaced by the empty %s", f.Record.Identity.Describe(), f.Entry.Identity.Describe())
	switch {
	case !reclaimable:
		return poll(Step{
			Action:  ReportLoss,
			State:   StateFailed,
			Reason:  ReasonLost,
			Message: replacement + "; its data is lost, and its claim must be deleted to get a new volume",
		})
	case f.Entry.Kind == diskprobe.Block && !f.ReplacementBlank:
		problem.Action = Verify
		return problem
	}
	// The record of the original remains in PhaseWiping, in case it returns.
	return Step{Action: Withdraw, State: StateReleased, Reason: ReasonWithdrawn, Message: replacement}
}
