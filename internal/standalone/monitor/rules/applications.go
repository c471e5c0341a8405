package rules

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
)

// withFailedApplications gives an error to each application that has failed and has never been good. The controller
// of applications reports none, because the problems of the objects usually say all. Those may still be warnings.
func (e *evaluation) withFailedApplications(problems []health.Problem) []health.Problem {
	for _, app := range e.Applications {
		if app.State != appstatus.Failed || app.LastGood != 0 {
			continue
		}
		self := control.ApplicationObject(app.Name)
		objects := append(appstatus.Objects(app), self)
		hasError := false
		for i, p := range problems {
			if !slices.Contains(objects, p.Object) && !slices.Contains(app.Files, p.File) {
				continue
			}
			if preventsReadiness(p) {
				problems[i].Severity = health.Error
			}
			hasError = hasError || problems[i].IsError()
		}
		if !hasError {
			// The cause may be on the host, such as an absent disk: a new agent knows the verdict before the pods' problems.
			problems = append(problems, health.Problem{
				Code: health.RolloutFailed, Severity: health.Error, Object: self, Message: app.Message,
				Hint: "correct that cause, on the host or in the application's files; the node has no good revision to return to",
			})
		}
	}
	return problems
}

func preventsReadiness(p health.Problem) bool {
	return p.Code == health.PodNotReady || p.Code == health.PodUnschedulable
}
