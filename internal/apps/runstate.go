package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// A runState says whether the node may run the workloads of an application. Only following and reviving create
// or change any object. Commands enter the suspended states, and leave them for confirming, as each start of the agent does.
//
//	             ┌────────── suspended ───────────┐
//	any state ──►│ stopping ──► stopped           │
//	             │    ▼            ▼              │──► confirming ──► following
//	any state ──►│ paused ◄───► reviving          │        ▲▼           ▲
//	             └────────────────────────────────┘   awaitingData ─────┘
//
// [revision.Record.Mode] is the part of the state that outlasts the agent.
type runState int

const (
	// confirming waits until the pending change and the data have been checked. The API may be ahead of the
	// record, or the owner may have moved data for the change.
	confirming runState = iota
	// awaitingData does not start the active revision, because its data is gone.
	awaitingData
	// following applies the active revision.
	following
	// paused leaves the objects as they are. [revision.Record.StoppedWorkloads] may be missing.
	paused
	// reviving creates some workloads of a paused application again after their stop.
	reviving
	// stopping waits while a command deletes workloads.
	stopping
	// stopped has no workloads.
	stopped
)

var errStopping = errors.New("it is being stopped")

// savedRunState returns the state in which an agent begins.
func savedRunState(mode revision.State) runState {
	switch mode {
	case revision.Paused:
		return paused
	case revision.Stopped:
		return stopped
	default:
		return confirming
	}
}

// mode is the inverse of savedRunState. The state stopping is never saved.
func (s runState) mode() revision.State {
	switch s {
	case paused, reviving:
		return revision.Paused
	case stopped:
		return revision.Stopped
	default:
		return ""
	}
}

// setRun is the only function that changes the run state. It drops what belongs to the states before.
func (a *application) setRun(next runState) {
	a.run = next
	if next != confirming {
		a.comparison = nil
	}
	if next != reviving && next != stopping { // the stop of one workload may return to reviving
		a.revived = nil
	}
	if next == following || next == stopped {
		a.DownWorkloads = nil
	}
	if next == following || next == reviving { // The pods outdate every copy of their data.
		a.Moves = nil
	}
	if next == following {
		a.Data = a.Data.Release()
		a.StoppedBoot = ""
		a.observeSoon()
	}
}

// isSuspended reports whether the application is paused, stopped or being stopped.
func (a *application) isSuspended() bool {
	return a.isPaused() || a.run == stopping || a.run == stopped
}

func (a *application) isPaused() bool { return a.run == paused || a.run == reviving }

// isUnconfirmed reports whether the application is meant to run, but may not yet.
func (a *application) isUnconfirmed() bool { return a.run == confirming || a.run == awaitingData }

// checkRunning returns an error if an application is suspended.
func (a *application) checkRunning() error {
	switch {
	case a.run == stopping:
		return errStopping
	case a.run == stopped:
		return fmt.Errorf("it is stopped; run %q", shellword.Command("holdfast start", a.name))
	case len(a.StoppedWorkloads) > 0:
		return fmt.Errorf("%s is stopped; run %q", a.StoppedWorkloads[0], shellword.Command("holdfast start", a.name))
	case a.isPaused():
		return fmt.Errorf("it is paused; run %q", shellword.Command("holdfast resume", a.name))
	default:
		return nil
	}
}

// enter saves the state that a command has asked for, together with the changes that update makes to the record.
// After an error the application is unchanged.
func (c *Controller) enter(a *application, next runState, update func(*revision.Record)) error {
	before := *a.Record
	a.Mode = next.mode()
	update(a.Record)
	if a.Mode == revision.Paused || before.Mode == revision.Paused {
		a.Repair = &revision.Repair{Since: time.Now()}
		if before.Repair != nil {
			a.Repair.Since = before.Repair.Since
		}
	}
	if err := c.save(); err != nil {
		*a.Record = before
		return err
	}

	a.setRun(next)
	a.search = dataSearch{}
	if before.Mode != a.Mode {
		c.cfg.Log.Info("changed the mode of an application", "name", a.name, "to", cmp.Or(a.Mode, "Running"))
		c.received = nil // the mode may have deferred a move or a removal
		a.leftovers = nil
		a.observeSoon()
	}
	return nil
}

// confirm decides whether an unconfirmed application may run.
func (c *Controller) confirm(ctx context.Context, a *application) {
	c.searchStoppedData(ctx, a)
	a.reviewDown()
	start := datastate.Start{Workloads: a.objects, Gone: a.search.gone, HasPods: a.search.wasDown, MayBeEdited: a.MayBeEdited(c.facts(a))}
	a.missing = a.Data.Missing(start)
	next := a.confirmedState()
	switch next {
	case following:
		a.Data = a.Data.Start(start, time.Now())
	case awaitingData:
		a.noteMissed(a.missing)
	default:
	}
	a.setRun(next)
}

// confirmedState returns the next state of an unconfirmed application.
func (a *application) confirmedState() runState {
	switch {
	case a.mayChangeSoon(), a.isComparing(), !a.isDataChecked():
		return confirming
	case len(a.missing) > 0, len(a.ImageData) > 0:
		return awaitingData
	case a.forward != nil && a.forward.plan.vacated:
		return awaitingData // the data was moved without a stop
	default:
		return following
	}
}
