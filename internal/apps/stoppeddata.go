package apps

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// Owners move data while its application is stopped. A stop therefore records where the workloads had data, in
// [revision.Record.StoppedData], and no workload starts while it would mount such a location without the data.
// That does not depend on the files, which may be invalid or not edited yet.

// searchInterval is how often the node looks for the data that an application awaits.
const searchInterval = 5 * time.Second

// A dataSearch looks for the data of a stopped application in the background, because a mount may be dead.
type dataSearch struct {
	// gone is the last result, if hasResult is set.
	gone      []datacheck.Gone
	hasResult bool
	// running is nil between attempts. It is closed without a value if the attempt fails.
	running chan []datacheck.Gone
	retryAt time.Time
}

// searchStoppedData collects the result of the search, and repeats the search when that is due.
func (c *Controller) searchStoppedData(ctx context.Context, a *application) {
	s := &a.search
	select {
	case gone, ok := <-s.running:
		if ok {
			s.gone = gone
			s.hasResult = true
		}
		s.running = nil
		s.retryAt = time.Now().Add(searchInterval)
	default:
	}

	if len(a.StoppedData) == 0 || s.running != nil {
		return
	}
	if time.Now().Before(s.retryAt) {
		c.wakeAt(s.retryAt)
		return
	}

	result := make(chan []datacheck.Gone, 1) // buffered, because an abandoned attempt has no receiver
	s.running = result
	name, data, visible, isGuarded := a.name, a.StoppedData, visibleData(a.Record), c.guardedData(a)
	c.running.Go(func() {
		defer c.wake.Notify()
		defer close(result)
		if gone, err := c.cfg.Checks.Data.Gone(ctx, data, visible...); err == nil {
			for i := range gone {
				gone[i].Guarded = isGuarded(ctx, gone[i].Data)
			}
			result <- gone
		} else if ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the data of a stopped application", "name", name, "err", err)
		}
	})
}

// withGoneData is [Controller.with] for a command that needs to know which data is gone.
func (c *Controller) withGoneData(ctx context.Context, name string, f func(context.Context, *application, []datacheck.Gone) error) error {
	var data, visible []poddata.Location
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		data, visible = a.StoppedData, visibleData(a.Record)
		return nil
	})
	if err != nil {
		return err
	}

	gone, err := c.cfg.Checks.Data.Gone(ctx, data, visible...)
	if err != nil {
		return fmt.Errorf("check the data of application %s: %w", name, err)
	}
	return c.with(ctx, name, func(ctx context.Context, a *application) error { return f(ctx, a, gone) })
}

// missingData returns the data without which the active revision must not start. To erase data is how owners start
// over, so that counts as a move only while the files have a change that is not applied, or once it has caused a hold.
func (a *application) missingData(gone []datacheck.Gone, f revision.Facts) []datacheck.Gone {
	f.Requested = revision.NoChange
	isEdited := f.Source == "" || a.Change(f) == revision.Edited
	return slices.DeleteFunc(slices.Clone(gone), func(g datacheck.Gone) bool {
		mayBeMoved := isEdited || slices.Contains(a.MissedData, g.Data)
		return !slices.Contains(a.StoppedData, g.Data) || ((g.Erased || g.Guarded) && !mayBeMoved)
	})
}

// addStoppedData records where a stop has found data, and where that has visible entries.
func addStoppedData(r *revision.Record, data, visible []poddata.Location) {
	// A second stop without a start must not take the dotfiles that a move has left for the data.
	earlier, found := sets.New(visibleData(r)...), sets.New(data...)
	data = sets.List(found.Difference(earlier.Difference(sets.New(visible...))))
	r.VisibleData = sets.List(earlier.Insert(visible...))
	r.StoppedData = sets.List(sets.New(r.StoppedData...).Insert(data...))
	r.MissedData = sets.List(sets.New(r.MissedData...).Delete(data...))
	r.StoppedBoot = datacheck.BootID()
}

// visibleData returns [revision.Record.VisibleData] without its outdated entries.
func visibleData(r *revision.Record) []poddata.Location {
	return slices.DeleteFunc(slices.Clone(r.VisibleData), func(l poddata.Location) bool { return !slices.Contains(r.StoppedData, l) })
}

// noteMovedAway updates [revision.Record.MovedAway] for a change that is about to be applied.
func (a *application) noteMovedAway(data []poddata.Location) {
	if a.Fallback == nil {
		a.MovedAway = nil
	}
	a.MovedAway = sets.List(sets.New(a.MovedAway...).Insert(data...))
}

// movedFromFallback returns a volume of the last good revision whose files the owner has moved away, or "".
func (a *application) movedFromFallback() poddata.Location {
	for _, data := range a.MovedAway {
		if mounts(a.Fallback.Documents, data) && !mounts(a.objects, data) {
			return data
		}
	}
	return ""
}

// noteMissed records the data for which the application is held. It does nothing while the node only waits for an edit,
// such as for its images, because the owner may be starting over with that edit.
func (a *application) noteMissed(missing []datacheck.Gone) {
	if k := a.forward; a.mayChangeSoon() || (k != nil && len(k.problems()) == 0 && !k.plan.vacated) {
		return
	}
	for _, g := range missing {
		if !slices.Contains(a.MissedData, g.Data) {
			a.MissedData = append(slices.Clip(a.MissedData), g.Data)
		}
	}
}

// withEmptied returns [revision.Record.EmptiedData] for a start of some workloads. It omits claims, whose deletion is
// the usual way to start over.
func (a *application) withEmptied(gone []datacheck.Gone, workloads []manifest.Document) []datacheck.LeftBehind {
	emptied := slices.Clone(a.EmptiedData)
	for _, g := range gone {
		_, isOnHost := g.Data.HostPath()
		i := slices.IndexFunc(workloads, func(d manifest.Document) bool { return mounts([]manifest.Document{d}, g.Data) })
		if i >= 0 && isOnHost && g.Erased && !g.Guarded && slices.Contains(a.StoppedData, g.Data) {
			emptied = slices.DeleteFunc(emptied, func(l datacheck.LeftBehind) bool { return l.Data == g.Data })
			emptied = append(emptied, datacheck.LeftBehind{Workload: workloads[i].Key, Data: g.Data, Since: time.Now()})
		}
	}
	return emptied
}

// reviewEmptied ends the warnings of emptied directories as those of data that an edit has left behind end.
func (c *Controller) reviewEmptied(a *application) {
	if len(a.EmptiedData) == 0 {
		return
	}
	a.EmptiedData = slices.DeleteFunc(slices.Clone(a.EmptiedData), func(l datacheck.LeftBehind) bool {
		return l.HasExpired(time.Now(), a.Phase == revision.Good, a.objects)
	})
	c.wakeAt(time.Now().Add(time.Hour))
}

// emptiedProblems returns a warning for each emptied directory on which the application has started, and still runs.
func (a *application) emptiedProblems() []health.Problem {
	var problems []health.Problem
	for _, l := range a.EmptiedData {
		if mounts(a.objects, l.Data) {
			problems = append(problems, a.placeOf(rollout.ObjectOf(l.Workload)).Warning(health.DataLeftBehind, "",
				fmt.Sprintf("%s has started on %s, which was emptied while it was stopped", l.Workload, l.Data),
				"if you have moved the data, save what the pods have written since, and correct the files so that they name its new location; "+
					"otherwise nothing is needed, and this warning ends once the application has worked for a day"))
		}
	}
	return problems
}

// keepStoppedData forgets the data that the objects of a new active revision do not use.
func (a *application) keepStoppedData(objects []manifest.Document) {
	a.StoppedData = slices.DeleteFunc(slices.Clone(a.StoppedData), func(data poddata.Location) bool { return !mounts(objects, data) })
}

func mounts(objects []manifest.Document, data poddata.Location) bool {
	return slices.ContainsFunc(rollout.MountsOf(objects...), func(m poddata.Mount) bool { return m.Location == data })
}

// describeMissing returns the message and the remedy for data that is gone.
func (a *application) describeMissing(missing []datacheck.Gone) (message string, remedy shellword.Remedy) {
	var facts []string
	for _, g := range missing {
		facts = append(facts, g.String())
	}
	since := "since the stop, "
	if len(a.DownWorkloads) > 0 {
		since = "since the node was stopped, "
	}
	return since + strings.Join(facts, ", and "),
		"correct the files so that they name the data's new location, or move the data back; " + datacheck.WithoutDataRemedy(a.name)
}

// missingDataProblems returns why an application does not start, or none.
func (a *application) missingDataProblems() []manifest.Problem {
	isPausedAndHeld := a.isPaused() && len(a.DownWorkloads) > 0
	if len(a.missing) == 0 || (a.run != awaitingData && !isPausedAndHeld) {
		return nil
	}
	var user manifest.Key
	if i := slices.IndexFunc(a.objects, func(d manifest.Document) bool { return mounts([]manifest.Document{d}, a.missing[0].Data) }); i >= 0 {
		user = a.objects[i].Key
	}
	message, remedy := a.describeMissing(a.missing)
	hint := shellword.Remedyf("application %s is not started; %s", a.name, remedy)
	if isPausedAndHeld {
		hint += shellword.Remedyf("; it is paused, so its files apply only after %q", shellword.Command("holdfast resume", a.name))
	}
	return []manifest.Problem{a.placeOf(rollout.ObjectOf(user)).Problem(manifest.ReasonNotApplied, "", message, hint)}
}

// describeStart corrects the view of an application that waits for its data, unless a change is what it waits for.
func (a *application) describeStart(view *control.Application) {
	if a.isPaused() || view.State == string(revision.Held) || view.State == string(revision.Checking) {
		return
	}
	if problems := a.missingDataProblems(); len(problems) > 0 {
		view.State = string(revision.Held)
		view.Message = problems[0].Summary()
		view.Pending = false
	} else if a.run == confirming && len(a.StoppedData) > 0 {
		view.Pending = true
	}
}
