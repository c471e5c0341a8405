package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/holdfast-dev/holdfast/internal/apps/datacheck"
	"github.com/holdfast-dev/holdfast/internal/apps/datastate"
	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// "holdfast start --move-data" copies the files in its own process; see package backup/datamove. The Controller says
// what to copy, stops the application, and records each copy. The command ends with an ordinary Start, whose check
// finds the copies in the record.

// PlanMove returns the copies that the pending edit needs. It runs the edit's other checks and pulls its images, so
// that the application is not stopped for a copy that would release nothing.
//
// The call shows that the owner wants the data in the new volumes. So the edit waits for that from now on, even if
// those volumes have files, and even if the call fails.
func (c *Controller) PlanMove(ctx context.Context, name string) ([]control.Move, error) {
	var plans *atomic.Int32
	err := c.read(ctx, name, func(a *application) {
		plans = &a.movePlans
		plans.Add(1)
	})
	if err != nil {
		return nil, err
	}
	defer c.wake.Notify()
	defer plans.Add(-1)

	if err := c.awaitFiles(ctx, name); err != nil {
		return nil, err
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
		return nil, err
	}

	r.History.PlansMove = true
	found := c.evaluate(ctx, &p, r, new(atomic.Bool))
	moves := found.Data.Move.Moves
	if err := c.awaitCopies(ctx, name, moves); err != nil {
		return nil, err
	}

	// The stop deletes the workloads, which ends a hold for their immutable fields.
	immutable := found.Immutable()
	endsAtStop := len(immutable) > 0 && !slices.ContainsFunc(immutable, func(key manifest.Key) bool { return !rollout.IsLongRunning(key) })
	if len(found.problems) > 0 && !endsAtStop {
		return nil, newRejectedError(name, found.problems[0])
	}
	if err := found.Data.Move.Check(); err != nil {
		return nil, fmt.Errorf("application %s is unchanged: %w; see %q", name, err, shellword.Command("holdfast status", name))
	}
	return moves, nil
}

// awaitCopies holds the pending edit until the destinations of some moves have their data.
func (c *Controller) awaitCopies(ctx context.Context, name string, moves []control.Move) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		for _, m := range moves {
			if !a.Data[m.To].Awaited {
				a.Data = a.Data.Await([]poddata.Location{m.To})
				drop(&a.forward)
			}
		}
		return nil
	})
}

// BeginMove records a result of PlanMove, and stops the application as Stop does. It returns the moves with Done as
// the record has it now.
func (c *Controller) BeginMove(ctx context.Context, name string, moves []control.Move) ([]control.Move, error) {
	moves = slices.Clone(moves)
	err := c.stop(ctx, name, func(a *application) (manifest.Key, error) {
		var recorded datastate.Moves
		for i, m := range moves {
			moves[i].Done = m.Done && a.Moves.IsDone(m.From, m.To)
			recorded = append(recorded, datastate.Move{From: m.From, To: m.To, Done: moves[i].Done})
		}
		a.BeginMoves(recorded)
		return manifest.Key{}, nil
	})
	return moves, err
}

// NoteCopy records that the copy to a location has been written, and is about to replace what is there. With
// isInPlace, it records that this has happened. It fails if a pod may have changed the source since BeginMove.
func (c *Controller) NoteCopy(ctx context.Context, name string, to poddata.Location, isInPlace bool) error {
	return c.with(ctx, name, func(_ context.Context, a *application) error {
		if a.run != stopped || !a.Moves.Has(to) {
			return errStartedAgain
		}
		a.Data = a.Data.NoteCopies(to)
		if isInPlace {
			a.Moves = a.Moves.Finish(to)
		}
		return c.save()
	})
}

// describeMove returns the message and the remedy for a stopped application whose data is being moved.
func (a *application) describeMove() (message string, remedy shellword.Remedy) {
	return fmt.Sprintf("application %s is stopped, and the move of its data has not finished", a.name),
		shellword.Remedyf("if that command no longer runs, repeat %q, which continues the move", datacheck.MoveCommand(a.name))
}
