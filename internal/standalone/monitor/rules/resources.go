package rules

import (
	"cmp"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

const (
	// resourceGrace is how long a custom resource may be unready. Issuing a certificate or starting a
	// database takes minutes.
	resourceGrace = 5 * time.Minute
	// renewalGrace is how long the renewal of a certificate may take.
	renewalGrace = time.Hour
)

// resourceProblems reports the custom resources that stay unready, and the certificates that are still
// valid but overdue for renewal.
func (e *evaluation) resourceProblems() []health.Problem {
	var problems []health.Problem
	for _, r := range e.Resources {
		// The kind may be ambiguous, as Cluster is.
		qualified := health.Object{Kind: r.Type, Namespace: r.Object.Namespace, Name: r.Object.Name}
		p := health.Problem{
			Code: health.ResourceNotReady, Severity: health.Error, Object: r.Object, Since: r.Since, Hint: "see " + e.command("describe", qualified),
		}
		cause := cmp.Or(r.Cause, "its controller gives no reason")
		// A controller resets the condition's time at each attempt, which must not end the problem.
		isStillUnready := (r.Unready || r.Unknown) && e.isOngoingError(p.Code, r.Object)
		switch {
		case r.Stalled:
			p.Message = "has stalled: " + cause
		case isStillUnready, r.Unready && e.Now.Sub(r.Since) > resourceGrace:
			p.Message = "is not ready: " + cause
		case r.Unknown && e.Now.Sub(r.Since) > deadline:
			p.Severity = health.Warning
			p.Message = "its readiness is still unknown: " + cause
		case r.Pending && e.Now.Sub(r.Since) > deadline:
			p.Severity = health.Warning
			p.Message = "is stuck: " + cause
			p.Hint = "check that its controller runs; " + p.Hint
		case !r.Renewal.IsZero() && e.Now.Sub(r.Renewal) > renewalGrace:
			p.Code = health.RenewalOverdue
			p.Severity = health.Warning
			p.Since = r.Renewal
			p.Message = "its renewal was due " + duration.HumanDuration(e.Now.Sub(r.Renewal)) + " ago"
		default:
			continue
		}
		problems = append(problems, p)
	}
	return problems
}
