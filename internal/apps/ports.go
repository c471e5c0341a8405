package apps

import (
	"context"
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/hostport"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// reservePorts publishes the ports that the active revisions request, so that an application retains its ports
// while it is stopped, and while one of its objects replaces another.
func (c *Controller) reservePorts(apps []*application) {
	if c.cfg.ReservePorts == nil {
		return
	}
	var reservations []hostport.Reservation
	for _, a := range apps {
		if a.Active == nil {
			continue
		}
		docs := slices.Clone(a.documents())
		hasCharts := len(a.Active.Charts) > 0
		if hasCharts {
			docs = append(docs, a.objects...)
		}
		// The pod of a Job holds its ports itself, and only while it runs.
		docs = slices.DeleteFunc(docs, func(d manifest.Document) bool { return !rollout.IsServer(d.Key) && d.Key.Kind != "Service" })
		reservations = append(reservations, hostport.Reservation{
			Application: a.name,
			Requests:    c.cfg.Cluster.PortRequests(docs),
			Partial:     a.Incomplete || (hasCharts && a.progress != rollout.Progress{}),
		})
	}
	c.cfg.ReservePorts(reservations)
}

// A portWait is a change that has passed all checks but that of its ports.
type portWait struct {
	conflicts []hostport.Conflict
	// released are the ports that the change would give up.
	released []hostport.Request
}

// checkPorts adds the problems of a plan's ports. It must be the last check, because other changes may go ahead
// on the strength of p.wait.
func (c *Controller) checkPorts(ctx context.Context, p plan, edit rollout.Edit) plan {
	conflicts, err := c.cfg.Cluster.CheckPorts(ctx, edit)
	if err != nil {
		p.problems = append(p.problems, errorProblem(p.to.Documents[0], err))
		return p
	}
	released := c.cfg.Cluster.ReleasedPorts(edit)
	if len(p.problems) == 0 && len(conflicts) > 0 {
		p.wait = &portWait{conflicts: conflicts, released: released}
	}
	p.problems = append(p.problems, edit.PortProblems(conflicts, releasedInReturn(released, p.otherWaits))...)
	return p
}

// releasedInReturn returns the ports that the waiting changes give up once another change has given up released.
// A waiting change counts only if it then gets all of its ports, so changes that swap ports go ahead together or
// not at all.
func releasedInReturn(released []hostport.Request, waits []portWait) []hostport.Request {
	for {
		var inReturn []hostport.Request
		for _, w := range waits {
			inReturn = append(inReturn, w.released...)
		}
		remaining := slices.DeleteFunc(slices.Clone(waits), func(w portWait) bool {
			return slices.ContainsFunc(w.conflicts, func(c hostport.Conflict) bool { return !c.EndsWith(released) && !c.EndsWith(inReturn) })
		})
		if len(remaining) == len(waits) {
			return inReturn
		}
		waits = remaining
	}
}

// portWaits returns the changes and rollbacks of the applications besides a that wait only for ports.
func (c *Controller) portWaits(a *application) []portWait {
	var waits []portWait
	for _, other := range c.apps {
		for _, k := range []*check{other.forward, other.back} {
			if other != a && k != nil && k.plan.wait != nil {
				waits = append(waits, *k.plan.wait)
			}
		}
	}
	return waits
}

// onPortsReleased ends the backoff of the checks that wait only for ports.
func (a *application) onPortsReleased() {
	for _, k := range []*check{a.forward, a.back} {
		if k != nil && k.plan.wait != nil {
			k.retryNow()
		}
	}
}
