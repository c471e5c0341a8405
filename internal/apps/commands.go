package apps

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/holdfast-dev/holdfast/internal/apps/preflight"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/manifestdir"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// The methods that implement [control.Applications] are safe for concurrent use: each does its
// slow work in the caller's goroutine, and uses the records through call.

// A call is work for the goroutine of Run, which closes published after the round that follows the work.
type call struct {
	do        func(context.Context)
	published chan struct{}
}

// send passes work to Run, and returns the channel that is closed when its result has been published.
func (c *Controller) send(ctx context.Context, do func(context.Context)) (<-chan struct{}, error) {
	published := make(chan struct{})
	select {
	case c.calls <- call{do, published}:
		return published, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// call runs f in the goroutine of Run, between two rounds, so that f sees the latest input and its
// result is published on return.
func (c *Controller) call(ctx context.Context, f func(context.Context) error) error {
	var result error
	published, err := c.send(ctx, func(ctx context.Context) {
		_ = c.round(ctx) // The round that follows reports any error that persists.
		result = f(ctx)
	})
	if err != nil {
		return err
	}
	<-published
	return result
}

// refresh waits for a round that observes the failed applications too.
func (c *Controller) refresh(ctx context.Context) error {
	published, err := c.send(ctx, func(context.Context) { c.each((*application).observeIfFailed) })
	if err != nil {
		return err
	}
	select {
	case <-published:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// with is call for an application that has been applied.
func (c *Controller) with(ctx context.Context, name string, f func(context.Context, *application) error) error {
	return c.call(ctx, func(ctx context.Context) error {
		a, err := c.applied(name)
		if err != nil {
			return err
		}
		a.invalidate()
		if err := f(ctx, a); err != nil {
			return fmt.Errorf("application %s: %w", name, err)
		}
		return nil
	})
}

// read is like with, for an f that changes nothing. It causes no round, unless there is a new input.
func (c *Controller) read(ctx context.Context, name string, f func(*application)) error {
	result := make(chan error, 1)
	do := func(ctx context.Context) {
		if c.latest.Load() != c.received {
			_ = c.round(ctx) // The new input has requested another round, which reports any error that persists.
		}
		a, err := c.applied(name)
		if err == nil {
			f(a)
		}
		result <- err
	}

	select {
	case c.reads <- do:
		return <-result
	case <-ctx.Done():
		return ctx.Err()
	}
}

// applied returns an application that has been applied.
func (c *Controller) applied(name string) (*application, error) {
	switch a := c.apps[name]; {
	case a == nil || c.input == nil:
		return nil, fmt.Errorf(`there is no application %q; "holdfast status" lists them`, name)
	case c.locked:
		return nil, fmt.Errorf(`%w; see "holdfast status"`, errLocked)
	case a.Active == nil:
		return nil, fmt.Errorf(`application %s has not been applied; see "holdfast status"`, name)
	default:
		return a, nil
	}
}

// List returns the applications after a scan of the sources.
func (c *Controller) List(ctx context.Context) ([]control.Application, error) {
	if err := c.cfg.Rescan(ctx); err != nil {
		return nil, err
	}
	err := c.refresh(ctx)
	return c.Applications(), err
}

// RollBack returns an application to a good revision, whatever has happened to its data. It is rejected if
// that revision has other volumes, which lack some of the present files.
func (c *Controller) RollBack(ctx context.Context, name string, number int) (int, error) {
	var p plan
	var r preflight.Request
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		good, err := a.Target(name, number, c.facts(a))
		if err == nil {
			good, err = good.Parsed(c.cfg.Parser)
		}
		if err != nil {
			return err
		}
		p = c.planReturn(a, good)
		if a.IsEquivalent(good) {
			return fmt.Errorf("it already runs the objects and images of revision %d", good.Number)
		}
		if a.IsEquivalent(&p.to) {
			return fmt.Errorf("returning to revision %d would change nothing, because a rollback does not undo changes such as those to Jobs and to the sizes of claims", good.Number)
		}
		r = c.circumstances(a, p)
		return nil
	})
	if err != nil {
		return 0, err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer c.wake.Notify()
	defer cancel()
	if found := c.evaluateAtRest(ctx, &p, r, new(atomic.Bool)); len(found.problems) > 0 {
		problem := found.problems[0]
		if len(found.Data.Problems) > 0 {
			// The steps that copy data end with a start, which applies the files and not this revision.
			problem.Hint = shellword.Remedyf("make the change in the files instead; %q then shows what to do with the data", shellword.Command("holdfast status", name))
		}
		return 0, newRejectedError(name, problem)
	}

	return p.to.Number, c.with(ctx, name, func(ctx context.Context, a *application) error {
		if !p.startsFrom(a.Active) || a.desired == nil {
			return errors.New("it has changed meanwhile; try again")
		}
		c.cfg.Log.Info("rolling back at the operator's request", "name", name, "revision", a.Active.Number, "to", p.to.Number)
		c.noteReconfigurations(ctx, a, p)
		a.Revert(new(p.to), a.desired.Digest())
		a.Data = a.Data.Activate(p.edit.After)
		a.onActivated()
		// No pod may get the old images before the record names them. A full disk must not prevent a
		// rollback, though, so the error is left to the next round, which saves again.
		_ = c.save()
		return nil
	})
}

// RollBackFile rolls back those applications of a file that are on trial or have failed, and reports whether
// there are any.
func (c *Controller) RollBackFile(ctx context.Context, file string) (bool, error) {
	// A kustomization also stands for the directories that it gathers.
	dir := file[:strings.LastIndexAny(file, ":/")+1]
	inFile := func(d manifest.Document) bool {
		gathered := manifestdir.IsKustomization(file) && strings.HasPrefix(d.File, dir) && manifestdir.InRevision(d.File) == manifestdir.InRevision(file)
		return d.File == file || gathered
	}

	var names []string
	err := c.call(ctx, func(context.Context) error {
		for _, a := range c.sorted() {
			if a.Fallback != nil && !a.IsRestarting() && slices.ContainsFunc(a.allDocuments(), inFile) {
				names = append(names, a.name)
			}
		}
		return nil
	})
	if err != nil {
		return false, err
	}

	for _, name := range names {
		if _, err := c.RollBack(ctx, name, 0); err != nil {
			return false, err
		}
	}
	return len(names) > 0, nil
}
