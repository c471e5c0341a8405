package apps

import (
	"maps"
	"slices"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/grouping"
	"github.com/holdfast-dev/holdfast/internal/apps/helmchart"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// returnWindow is how long the record of an application outlives its files. If they return in that time, as
// after a checkout or a copy, the application has the images, the history and the state that it had.
const returnWindow = 5 * time.Minute

// rememberRemoved retains the records of those among the old applications that the input lacks.
func (c *Controller) rememberRemoved(old map[string]*application) {
	for _, name := range slices.Sorted(maps.Keys(old)) {
		if a := old[name]; c.apps[name] == nil {
			a.answer(errRemoved)
			a.noteDataRisk()
			a.withdrawRename()
			a.RemovedAt = time.Now()
			c.removed = append(c.removed, a)
		}
	}

	// A removed application must not bring back its version of an object that another one has now.
	defined := map[manifest.Key]manifest.Document{}
	for key := range c.input.owners {
		defined[key] = manifest.Document{}
	}
	c.removed = slices.DeleteFunc(c.removed, func(a *application) bool {
		a.relocate(c.input, defined)
		return a.Active == nil || c.apps[a.name] != nil
	})
}

// recallRemoved restores the records of the applications whose files have returned. A file of the same name
// with other objects is a new application, except that a stop continues to apply.
func (c *Controller) recallRemoved(in *input) {
	c.removed = slices.DeleteFunc(c.removed, func(a *application) bool {
		returned := slices.ContainsFunc(in.applications, func(source grouping.Application) bool {
			if hasName(a, source) {
				return a.Mode == revision.Stopped || slices.ContainsFunc(source.Documents, a.has)
			}
			isOwnWorkload := func(d manifest.Document) bool { return (rollout.IsWorkload(d.Key) || helmchart.IsChart(d)) && a.has(d) }
			return c.apps[source.Name] == nil && slices.ContainsFunc(source.Documents, isOwnWorkload)
		})
		if returned {
			a.RemovedAt = time.Time{}
			c.apps[a.name] = newApplication(a.name, a.Record)
		}
		return returned
	})
}

func (c *Controller) expireRemoved() {
	c.removed = slices.DeleteFunc(c.removed, func(a *application) bool { return time.Since(a.RemovedAt) >= returnWindow })
}
