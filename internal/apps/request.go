package apps

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/apps/revision"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A request is a change that a command waits for. Unlike an edit it is attempted once, and is not saved.
type request struct {
	change revision.Change
	// plan returns the unchecked plan from the active revision.
	plan func(*application) plan
	// admitted is set once the state machine may see the request.
	admitted bool
	// abandoned is closed if the command no longer waits.
	abandoned <-chan struct{}
	result    chan error
}

// A rejectedError says that a check has rejected the change of a command.
type rejectedError struct {
	application string
	problem     manifest.Problem
}

// newRejectedError returns the error of a command for a problem that would hold an edit.
func newRejectedError(application string, p manifest.Problem) error {
	if p.Hint == retrying {
		p.Hint = "" // A command is attempted once.
	}
	return &rejectedError{application, p}
}

// Error keeps the problem and its remedy on one line each, so that a line break in a field cannot forge a remedy.
func (e *rejectedError) Error() string {
	oneLine := strings.NewReplacer("\n", `\n`).Replace
	text := fmt.Sprintf("application %s is unchanged: %s", e.application, oneLine(e.problem.Summary()))
	if e.problem.Hint != "" {
		text += "\n  Remedy: " + oneLine(string(e.problem.Hint))
	}
	return text
}

// submit passes a change to the state machine, and waits until it has been applied or has failed a check.
func (c *Controller) submit(ctx context.Context, name string, change revision.Change, plan func(*application) plan) error {
	r := &request{change: change, plan: plan, abandoned: ctx.Done(), result: make(chan error, 1)}
	err := c.with(ctx, name, func(_ context.Context, a *application) error {
		if a.request != nil {
			return errors.New("another update or restart is being checked; try again")
		}
		a.request = r
		return nil
	})
	if err != nil {
		return err
	}

	select {
	case <-ctx.Done():
		c.wake.Notify()
		return ctx.Err()
	case err = <-r.result:
	}
	if _, isRejected := errors.AsType[*rejectedError](err); isRejected {
		return err
	}
	if err != nil {
		return fmt.Errorf("application %s: %w", name, err)
	}
	return c.call(ctx, func(context.Context) error { return nil }) // the round has yet to publish the result
}

// requested returns the change that takes precedence over the source.
func (a *application) requested() revision.Change {
	switch {
	case len(a.repulled) > 0:
		return revision.Repulled
	case a.request != nil && a.request.admitted:
		return a.request.change
	default:
		return revision.NoChange
	}
}

// admitRequest admits a waiting request once the edits before it are applied or held, and reports whether it
// has. It does not wait for Helm, whose hooks may wait for the pods that a restart would repair.
func (a *application) admitRequest() bool {
	if a.request == nil || a.request.admitted || a.run != following || a.forward.isUndecided() {
		return false
	}
	a.request.admitted = !a.progress.Applying || len(a.Active.Charts) > 0
	return a.request.admitted
}

// reviewRequest ends a request that cannot succeed, or is no longer wanted.
func (a *application) reviewRequest() {
	if a.request == nil {
		return
	}
	select {
	case <-a.request.abandoned:
		a.answer(context.Canceled)
		return
	default:
	}

	switch k := a.forward; {
	case a.Active == nil:
		a.answer(errRemoved)
	case a.isSuspended():
		a.answer(a.checkRunning())
	case a.run == awaitingData:
		a.answer(errors.New(`its data has been moved, so it is not started; see "holdfast status"`))
	case k != nil && k.change == a.request.change && len(k.result.problems) > 0:
		a.answer(newRejectedError(a.name, k.result.problems[0]))
	}
}

var errRemoved = errors.New("its files have been moved or removed")

// answer ends the request, if there is one.
func (a *application) answer(err error) {
	if a.request != nil {
		a.request.result <- err
		a.request = nil
	}
}
