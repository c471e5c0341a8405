package appstatus

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// StoppedObjects returns the workloads of an application that are stopped, and the Services that lead to them.
// Unless there are none, it adds the application's claims.
func StoppedObjects(app control.Application) []health.Object {
	switch {
	case app.Stopped:
	case len(app.StoppedWorkloads) > 0:
		app.Workloads, app.Services = app.StoppedWorkloads, app.StoppedServices
	default:
		return nil
	}
	return Objects(app)
}

// ExplainStoppedHolders returns a copy of problems in which each port conflict says if the holder is stopped.
// The components that report a conflict know no applications.
func ExplainStoppedHolders(problems []health.Problem, apps []control.Application) []health.Problem {
	problems = slices.Clone(problems)
	for i, p := range problems {
		holder, isConflict := hostport.HolderIn(p.Message)
		owner := slices.IndexFunc(apps, func(app control.Application) bool { return slices.Contains(StoppedObjects(app), holder) })
		if !isConflict || owner < 0 {
			continue
		}

		// An edit waits for the start, but the removal of a stopped application does not.
		app := apps[owner]
		remedy := shellword.Remedyf("remove it from the files of application %s, and start that application", app.Name)
		if app.Stopped {
			remedy = shellword.Remedyf("remove the files of application %s, or change the port in them and start it", app.Name)
		}
		problems[i].Hint = shellword.Remedyf("%s is stopped, but retains the port for its next start; to free the port, %s", holder, remedy)
	}
	return problems
}
