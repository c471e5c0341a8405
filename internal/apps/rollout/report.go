package rollout

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// RetryAnnotation has no meaning, so a change of its value is an edit that changes nothing else.
const RetryAnnotation = "holdfast.dev/retry"

// disabled is the obstacle, the reason against a rollback, on a node whose automaticRollback is off.
const disabled = "the node's setting automaticRollback is off"

// Problem returns the problem of a trial that has failed or was rolled back, located at a document of
// the edit. obstacle is why it was not rolled back.
func (t *Trial) Problem(at manifest.Document, obstacle string) health.Problem {
	p := at.Problem("", "", "", "") // only the location; the rest is filled in below
	p.Severity = health.Error
	f := cmp.Or(t.Failure, &Failure{})
	cause := f.Message
	if f.Object != (health.Object{}) {
		p.Object = f.Object
	}
	p.Pod = f.Pod
	p.Log = f.Log

	command := fmt.Sprintf(`"holdfast rollback %s" returns to the last good version`, shellword.Quote(at.File))
	switch {
	case t.RolledBack:
		p.Code = health.RolledBack
		p.Message = "the edit was rolled back: " + cmp.Or(cause, "the operator has requested it")
		p.Hint = "the last good version is applied instead; correct the file, or change the annotation " + RetryAnnotation + " to try again"
	case obstacle == disabled:
		p.Code = health.RolloutFailed
		p.Severity = health.Warning
		p.Message = "the edit does not work: " + cause
		p.Hint = "correct the file; " + command + `; with "automaticRollback: true" in its configuration, the node does that by itself where no data is at risk`
	case strings.HasPrefix(obstacle, unrestorable):
		p.Code = health.RolloutFailed
		p.Message = "the edit does not work: " + cause
		p.Hint = "it is not rolled back, because " + obstacle + "; correct the file, or undo the edit in it"
	default:
		p.Code = health.RolloutFailed
		p.Message = "the edit does not work: " + cause
		p.Hint = fmt.Sprintf("it is not rolled back, because %s; correct the file, or if the old version can read the data, %s", obstacle, command)
	}
	return p
}
