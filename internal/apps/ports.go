package apps

import (
	"slices"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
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
		docs = slices.DeleteFunc(docs, func(d manifest.Document) bool { return !rollout.IsLongRunning(d.Key) && d.Key.Kind != "Service" })
		reservations = append(reservations, hostport.Reservation{
			Application: a.name,
			Requests:    c.cfg.Cluster.PortRequests(docs),
			Partial:     a.Incomplete || (hasCharts && a.progress != rollout.Progress{}),
		})
	}
	c.cfg.ReservePorts(reservations)
}

// portWaits returns the changes and rollbacks of the applications besides a that wait only for ports.
func (c *Controller) portWaits(a *application) []preflight.PortWait {
	var waits []preflight.PortWait
	for _, other := range c.apps {
		for _, k := range other.checks() {
			if other != a && k.result.PortWait != nil {
				waits = append(waits, *k.result.PortWait)
			}
		}
	}
	return waits
}
