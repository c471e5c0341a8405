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

// removedRecords are the applications whose files have been gone for less than returnWindow.
type removedRecords struct{ apps []*application }

// remember adds those of the applications before new input that are not among the applications after it.
func (r *removedRecords) remember(before, after map[string]*application, in *input) {
	for _, name := range slices.Sorted(maps.Keys(before)) {
		if a := before[name]; after[name] == nil {
			a.answer(errRemoved)
			a.noteDataRisk()
			a.withdrawRename()
			a.RemovedAt = time.Now()
			r.apps = append(r.apps, a)
		}
	}

	// A removed application must not bring back its version of an object that another one has now.
	defined := map[manifest.Key]manifest.Document{}
	for key := range in.owners {
		defined[key] = manifest.Document{}
	}
	r.apps = slices.DeleteFunc(r.apps, func(a *application) bool {
		a.relocate(in, defined)
		return a.Active == nil || after[a.name] != nil
	})
}

// recall moves the applications whose files have returned to apps. A file of the same name with other objects is a
// new application, except that a stop continues to apply.
func (r *removedRecords) recall(apps map[string]*application, in *input) {
	r.apps = slices.DeleteFunc(r.apps, func(a *application) bool {
		returned := slices.ContainsFunc(in.applications, func(source grouping.Application) bool {
			if hasName(a, source) {
				return a.Mode == revision.Stopped || slices.ContainsFunc(source.Documents, a.has)
			}
			isOwnWorkload := func(d manifest.Document) bool { return (rollout.IsWorkload(d.Key) || helmchart.IsChart(d)) && a.has(d) }
			return apps[source.Name] == nil && slices.ContainsFunc(source.Documents, isOwnWorkload)
		})
		if returned {
			a.RemovedAt = time.Time{}
			apps[a.name] = newApplication(a.name, a.Record)
		}
		return returned
	})
}

func (r *removedRecords) expire() {
	r.apps = slices.DeleteFunc(r.apps, func(a *application) bool { return time.Since(a.RemovedAt) >= returnWindow })
}
