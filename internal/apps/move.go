package apps

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/filetree"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/instance"
)

// "holdfast start --move-data" copies the files in its own process; see package backup/datamove. The Controller says
// what to copy, and stops the application and the others that write the same data. The command ends with an ordinary
// Start, whose check compares the files. The others start again once that check has a result.

// A plannedMove is the last result of PlanMove, and the plan of the edit that it serves.
type plannedMove struct {
	control.MovePlan
	edit      plan
	imageData []datacheck.ImageData
}

// PlanMove returns the copies that the pending edit needs. It runs the edit's other checks and pulls its images, so
// that the application is not stopped for a copy that would release nothing.
func (c *Controller) PlanMove(ctx context.Context, name string, overwrite bool) (none control.MovePlan, _ error) {
	var plans *atomic.Int32
	err := c.read(ctx, name, func(a *application) {
		plans = &a.movePlans
		plans.Add(1)
	})
	if err != nil {
		return none, err
	}
	defer c.wake.Notify()
	defer plans.Add(-1)

	if err := c.awaitFiles(ctx, name); err != nil {
		return none, err
	}
	var p plan
	var r preflight.Request
	err = c.with(ctx, name, func(_ context.Context, a *application) error {
		switch facts := c.facts(a); {
		case facts.Source == "":
			return errNoSource
		case a.Change(facts) != revision.Edited:
			return errors.New("no edit is waiting: change its volumes in its files first")
		}
		p = planEdit(a)
		r = c.circumstances(a, p)
		return nil
	})
	if err != nil {
		return none, err
	}

	r.History.PlansMove, r.History.Overwrite = true, overwrite
	found := c.evaluate(ctx, &p, r, new(atomic.Bool))

	// The stop deletes the workloads, which ends a hold for their immutable fields.
	immutable := found.Immutable()
	endsAtStop := len(immutable) > 0 && !slices.ContainsFunc(immutable, func(key manifest.Key) bool { return !rollout.IsLongRunning(key) })
	if len(found.problems) > 0 && !endsAtStop {
		return none, newRejectedError(name, found.problems[0])
	}
	if err := found.Data.Move.Check(); err != nil {
		return none, fmt.Errorf("application %s is unchanged: %w; see %q", name, err, shellword.Command("holdfast status", name))
	}

	planned := &plannedMove{MovePlan: control.MovePlan{Moves: found.Data.Move.Moves}, edit: p, imageData: found.Data.Move.ImageData}
	err = c.with(ctx, name, func(ctx context.Context, a *application) (err error) {
		if planned.Others, err = c.stoppableOwners(ctx, found.Data.Move.Writers); err == nil {
			a.plannedMove = planned
		}
		return err
	})
	return planned.MovePlan, err
}

// stoppableOwners returns the applications of some workloads, if a stop and a start would leave them as they are.
func (c *Controller) stoppableOwners(ctx context.Context, workloads []manifest.Key) (names []string, _ error) {
	for _, other := range c.sorted() {
		if !slices.ContainsFunc(other.objects, func(d manifest.Document) bool { return slices.Contains(workloads, d.Key) }) {
			continue
		}
		if other.isSuspended() {
			return nil, fmt.Errorf("application %s is paused or stopped, but can still write the same data: run %q, and wait for the end of its Jobs",
				other.name, shellword.Command("holdfast stop", other.name))
		}
		if err := c.cfg.Checks.CheckStop(ctx, other.name, other.objects); err != nil {
			return nil, fmt.Errorf("application %s can write the same data, and cannot be stopped: %w", other.name, err)
		}
		names = append(names, other.name)
	}
	return names, nil
}

// BeginMove records the last result of PlanMove, and stops its applications as Stop does. It returns the moves as they
// must be made now.
func (c *Controller) BeginMove(ctx context.Context, name string) (moves []control.Move, _ error) {
	var others []string
	err := c.stop(ctx, name, func(a *application) (all manifest.Key, _ error) {
		planned := a.plannedMove
		a.plannedMove = nil
		// If the edit has been applied since, the copies would replace newer data.
		if planned == nil || !planned.edit.startsFrom(a.Active) {
			return all, errors.New("it has changed meanwhile; try again")
		}
		moves, others = slices.Clone(planned.Moves), planned.Others
		if err := c.rescueImageData(a, planned.imageData, moves); err != nil {
			return all, err
		}

		recorded := slices.DeleteFunc(slices.Clone(a.Moves), func(m datastate.Move) bool { return !m.Verified })
		for _, m := range moves {
			recorded = append(recorded, datastate.Move{From: m.From, To: m.To, Done: m.Done && a.Moves.IsDone(m.From, m.To)})
		}
		a.Moves = recorded
		a.StoppedForMove = slices.Concat(a.StoppedForMove, others)
		return all, nil
	})
	if err != nil {
		return nil, err
	}

	for _, other := range others {
		if err := c.Stop(ctx, other); err != nil {
			return nil, fmt.Errorf("%w; application %s is stopped until %q", err, name, shellword.Command("holdfast start", name))
		}
	}
	return moves, nil
}

// rescueImageData renames the directories of VOLUMEs, which the runtime would erase with their containers, and updates
// the sources of the moves. A container keeps its mount, so the directory also gets what it writes when it stops.
func (c *Controller) rescueImageData(a *application, all []datacheck.ImageData, moves []control.Move) error {
	parent := c.cfg.Checks.Instance.Path(instance.RescuedVolumes)
	for _, data := range all {
		if slices.Contains(a.ImageData, data) {
			continue
		}
		before, rescued := a.ImageData, data
		rescued.Dir = filepath.Join(parent, a.name+"-"+rand.Text()[:8])
		rescued.IsSmall = false
		a.ImageData = append(slices.Clip(before), rescued)

		err := os.MkdirAll(parent, 0o700)
		if err == nil {
			err = c.save()
		}
		if err == nil {
			err = os.Rename(data.Dir, rescued.Dir)
		}
		if err != nil {
			a.ImageData = before
			return fmt.Errorf("cannot keep the files of %s through a stop: %w; copy them yourself, and then use --without-data", data.Path, err)
		}
		for i, m := range moves {
			if m.From == poddata.HostPath(data.Dir) {
				moves[i].From = poddata.HostPath(rescued.Dir)
			}
		}
	}
	return nil
}

// NoteCopy records that the copy to a location is in place. It fails if a pod may have changed the source since BeginMove.
func (c *Controller) NoteCopy(ctx context.Context, name string, to poddata.Location) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		if a.run != stopped || !a.Moves.Has(to) {
			return errStartedAgain
		}
		a.Moves = a.Moves.Finish(to)
		return c.save()
	})
}

// finishMoves follows the application of an edit whose check has found some copies complete. rescued was
// [revision.Record.ImageData] until then.
func (c *Controller) finishMoves(a *application, verified datastate.Moves, rescued []datacheck.ImageData) {
	for _, data := range rescued {
		if slices.ContainsFunc(verified, func(m datastate.Move) bool { return m.From == poddata.HostPath(data.Dir) }) {
			c.running.Go(func() {
				if err := filetree.Remove(data.Dir); err != nil {
					c.cfg.Log.Warn("cannot remove the files of a VOLUME after their move", "dir", data.Dir, "err", err)
				}
			})
		}
	}

	// An application that has been stopped or down meanwhile has written nothing that the new places lack.
	for _, other := range c.apps {
		if other != a && len(verified) > 0 && (other.run == stopped || other.run != following && other.Data.IsWatching()) {
			other.Moves = slices.Concat(other.Moves, verified)
			other.dropChecks()
			other.invalidate()
		}
	}
}

// startStoppedForMove starts the applications that BeginMove has stopped along with one that runs again.
func (c *Controller) startStoppedForMove(ctx context.Context, a *application) error {
	for _, name := range a.StoppedForMove {
		if other := c.apps[name]; other != nil && other.run == stopped {
			if err := c.start(ctx, other); err != nil {
				return fmt.Errorf("start application %s: %w", name, err)
			}
			other.invalidate()
			c.wake.Notify()
		}
	}
	a.StoppedForMove = nil
	return nil
}

// isMoving reports whether BeginMove has stopped the application.
func (a *application) isMoving() bool {
	return slices.ContainsFunc(a.Moves, func(m datastate.Move) bool { return !m.Verified })
}

// describeMove returns the message and the remedy for a stopped application whose data is being moved.
func (a *application) describeMove() (message string, remedy shellword.Remedy) {
	return fmt.Sprintf("application %s is stopped, and the move of its data has not finished", a.name),
		shellword.Remedyf("if that command no longer runs, repeat %q, which continues the move", datacheck.MoveCommand(a.name))
}
