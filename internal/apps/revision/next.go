package revision

import (
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
)

// Facts are what is known of an application besides its record. No fact concerns another application.
type Facts struct {
	Now time.Time
	// Source is the digest of the source. It is "" while the source is invalid, in flux or missing.
	Source string
	// Invalid is set while an invalid file holds the application.
	Invalid bool
	// Requested is the change that a command has asked for, or NoChange.
	Requested Change
	// Stopping is set while a command deletes the workloads.
	Stopping bool

	// Forward is the check of the pending [Change], and Back is the check of a rollback to the fallback.
	Forward, Back CheckState
	// Rolls is set if the change concerns a workload, and waits at most for the owner to delete an object.
	Rolls bool

	// Verdict is that of the trial, and Applied says whether all objects of the active revision are in the API.
	Verdict rollout.Verdict
	Applied bool
	// Policy is from the annotations, and Automatic is the node's setting.
	Policy    rollout.Policy
	Automatic bool
}

// A CheckState says how far the checks before a revision have come.
type CheckState int

// The states of a check. A blocked check is due again after a backoff.
const (
	CheckDue CheckState = iota
	CheckRunning
	CheckBlocked
	CheckPassed
)

// A Change is the cause of a trial.
type Change int

// The changes.
const (
	NoChange Change = iota
	// Edited means that the source differs from the active revision.
	Edited
	// Imported means that a local archive may have moved a tag.
	Imported
	// Retried means that a rolled-back revision gets another try.
	Retried
	// Updated means that "holdfast update" has found a tag that has moved.
	Updated
	// Restarted means that "holdfast restart" puts the active revision on trial again, with new pods.
	Restarted
	// Repulled means that "kubectl rollout restart" has begun to replace pods that resolve their tags again.
	Repulled
)

// Change returns the change that is to be applied next.
func (r *Record) Change(f Facts) Change {
	heldBack := r.Rollback != nil && r.Rollback.Source == f.Source

	switch {
	case f.Requested != NoChange:
		return f.Requested
	case f.Source == "":
		return NoChange
	case r.Active == nil, r.Active.Digest() != f.Source && !heldBack:
		return Edited
	case len(r.Imported) > 0:
		return Imported
	case heldBack && r.Phase == Good && !r.Rollback.RetryAt.IsZero() && !f.Now.Before(r.Rollback.RetryAt):
		return Retried
	default:
		return NoChange
	}
}

// State returns the state that the owner sees. blocked says whether the last check of the change has failed.
func (r *Record) State(f Facts, blocked bool) State {
	change := r.Change(f)
	changing := change != NoChange && change != Retried

	switch {
	case r.Mode != "":
		return r.Mode
	case f.Stopping:
		return Paused
	case f.Invalid, changing && blocked:
		return Held
	case changing, r.Active == nil:
		return Checking
	case r.Rollback != nil && r.Phase == Good:
		return RolledBack
	default:
		return r.Phase
	}
}

// An Action is one step of the machine. Each but the checks is the method of Record with the same name.
type Action string

// The actions.
const (
	Wait          Action = ""
	Check         Action = "check"
	Apply         Action = "apply"
	Accept        Action = "accept"
	Fail          Action = "fail"
	Resume        Action = "resume"
	CheckRollback Action = "check rollback"
	RollBack      Action = "roll back"
	Finish        Action = "finish"
	Forget        Action = "forget"
)

// Next returns the next step. The driver takes steps until it gets Wait, and saves the record before it
// applies the result.
func (r *Record) Next(f Facts) Action {
	change := r.Change(f)
	changing := change != NoChange
	returning := r.Phase == Failed && r.Obstacle(f) == ""

	for _, rule := range []struct {
		applies bool
		action  Action
	}{
		{r.Mode != "" || f.Stopping, Wait},
		{r.Rollback != nil && f.Source != "" && f.Source != r.Rollback.Source, Forget},

		{r.Trial != nil && f.Verdict == rollout.Succeeded, Accept},
		{r.Phase == OnTrial && f.Verdict == rollout.Failed, Fail},
		{r.Phase == Failed && f.Verdict == rollout.Pending, Resume},
		{r.Phase == RollingBack && f.Applied, Finish},

		{changing && f.Forward == CheckDue, Check},
		// The next rollout cuts a healthy trial short. A restart and any other change join the trial.
		{changing && change != Restarted && f.Rolls && r.Trial != nil && r.Trial.Healthy, Accept},
		{changing && f.Forward == CheckPassed, Apply},

		{returning && f.Back == CheckDue, CheckRollback},
		{returning && f.Back == CheckPassed, RollBack},
	} {
		if rule.applies {
			return rule.action
		}
	}
	return Wait
}

// Disabled is the obstacle on a node that rolls nothing back by itself.
const Disabled = "the node's setting automaticRollback is off"

// Obstacle returns why a failed revision is not rolled back without the owner, or "".
func (r *Record) Obstacle(f Facts) string {
	switch {
	case r.Fallback == nil:
		return "no revision has been good"
	case r.IsRestarting():
		return "the revision was only restarted"
	case r.Trial.FailedBefore():
		return fmt.Sprintf("revision %d was failing too", r.Fallback.Number)
	case f.Policy == rollout.Always:
		return ""
	case f.Policy == rollout.Never:
		return fmt.Sprintf("the annotation %s is %q", rollout.PolicyAnnotation, rollout.Never)
	case r.Trial.DataRisk() != "":
		return r.Trial.DataRisk()
	case !f.Automatic:
		return Disabled
	default:
		return ""
	}
}
