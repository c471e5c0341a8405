package apps

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// No workload starts without the data that it had at its stop. Package datastate has the rules, and this file looks for
// the data, and reports the hold.

// searchInterval is how often the node looks for the data that an application awaits.
const searchInterval = 5 * time.Second

// A dataSearch looks for the data of a stopped application in the background, because a mount may be dead.
type dataSearch struct {
	// gone is the last result, if hasResult is set.
	gone      []datastate.Gone
	hasResult bool
	// wasDown is set if the workloads had not run since "holdfast down" when the last attempt began.
	wasDown bool
	// running is nil between attempts. It is closed without a value if the attempt fails.
	running chan []datastate.Gone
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

	if !a.Data.IsWatching() || s.running != nil {
		return
	}
	if time.Now().Before(s.retryAt) {
		a.wakeAt(s.retryAt)
		return
	}

	result := make(chan []datastate.Gone, 1) // buffered, because an abandoned attempt has no receiver
	s.running = result
	s.wasDown = len(a.DownWorkloads) > 0
	name, table := a.name, a.Data
	c.running.Go(func() {
		defer c.wake.Notify()
		defer close(result)
		if gone, err := c.cfg.Checks.Data.Gone(ctx, table); err == nil {
			result <- gone
		} else if ctx.Err() == nil {
			c.cfg.Log.Warn("cannot check the data of a stopped application", "name", name, "err", err)
		}
	})
}

// withGoneData is [Controller.with] for a command that needs to know which data is gone.
func (c *Controller) withGoneData(ctx context.Context, name string, f func(context.Context, *application, []datastate.Gone) error) error {
	var table datastate.Table
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		table = a.Data
		return nil
	})
	if err != nil {
		return err
	}

	gone, err := c.cfg.Checks.Data.Gone(ctx, table)
	if err != nil {
		return fmt.Errorf("check the data of application %s: %w", name, err)
	}
	return c.with(ctx, name, func(ctx context.Context, a *application) error { return f(ctx, a, gone) })
}

// isDataChecked reports whether the search has a result, or is not needed.
func (a *application) isDataChecked() bool { return a.search.hasResult || !a.Data.IsWatching() }

// noteMissed records the data for which the application is held. It does nothing while the node only waits for an edit,
// such as for its images, because the owner may be starting over with that edit.
func (a *application) noteMissed(missing []datastate.Gone) {
	if k := a.forward; a.mayChangeSoon() || (k != nil && len(k.problems()) == 0 && !k.plan.vacated) {
		return
	}
	a.Data = a.Data.Hold(missing)
}

// missingDataProblems returns why an application does not start, or none.
func (a *application) missingDataProblems() []manifest.Problem {
	if len(a.ImageData) > 0 && a.run == awaitingData && a.forward == nil {
		data := a.ImageData[0]
		message := fmt.Sprintf("container %s would start without its files in %s, which an unfinished move has left in %s", data.Container, data.Path, data.Dir)
		hint := shellword.Remedyf("application %s is not started; %s; %s", a.name, datacheck.ImageDataRemedy(a.name, data.Path), datacheck.WithoutDataRemedy(a.name))
		return []manifest.Problem{a.placeOf(rollout.ObjectOf(data.Workload)).Problem(manifest.ReasonNotApplied, "", message, hint)}
	}

	isPausedAndHeld := a.isPaused() && len(a.DownWorkloads) > 0
	if len(a.missing) == 0 || (a.run != awaitingData && !isPausedAndHeld) {
		return nil
	}
	user, _ := datastate.UserOf(a.objects, a.missing[0].Data)
	message, remedy := a.DataHistory(a.name).DescribeMissing(a.missing)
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
	} else if a.run == confirming && a.Data.IsWatching() {
		view.Pending = true
	}
}
