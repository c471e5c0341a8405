// Package rungroup starts a process's long-lived components in order and stops them in reverse
// order.
//
// A component may signal readiness, in which case the next one starts only after that. A Group is
// built by one goroutine and run once. Run starts one goroutine per component and waits for all of
// them. A [Set] is for goroutines that come and go.
package rungroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// A Group is a list of named components. The zero value is an empty group.
type Group struct {
	components []component
}

type component struct {
	name  string
	run   func(context.Context) error
	ready <-chan struct{} // nil means ready immediately
}

// Add appends a component. run must block until ctx is done and everything it started has stopped.
func (g *Group) Add(name string, run func(context.Context) error) {
	g.components = append(g.components, component{name: name, run: run})
}

// AddReady appends a component that later components depend on: they start only once ready is
// closed.
func (g *Group) AddReady(name string, run func(context.Context) error, ready <-chan struct{}) {
	g.components = append(g.components, component{name, run, ready})
}

// running is a component that has been started.
type running struct {
	component
	cancel context.CancelFunc
	done   chan struct{}
	err    error
}

// Run starts every component and waits. When ctx is done or a component returns, Run stops the
// components one by one in reverse order and returns their errors. A component that returns early
// is an error even if it returns nil.
func (g *Group) Run(ctx context.Context) error {
	base := context.WithoutCancel(ctx) // components outlive ctx so that they can be stopped in order
	exited := make(chan *running, len(g.components))
	var all []*running
	// early is the component that returned before the group was stopped, or nil if ctx is done first.
	early := func() *running {
		for _, c := range g.components {
			runCtx, cancel := context.WithCancel(base)
			r := &running{component: c, cancel: cancel, done: make(chan struct{})}
			all = append(all, r)
			go func() {
				r.err = r.run(runCtx)
				close(r.done)
				exited <- r
			}()
			if c.ready == nil {
				continue
			}
			select {
			case <-c.ready:
			case <-ctx.Done():
				return nil
			case e := <-exited:
				return e
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case e := <-exited:
			return e
		}
	}()
	if early != nil {
		// The loop below treats context.Canceled as an orderly stop. If ctx is not done, nothing has
		// cancelled the component, so its error is replaced by one that does not match context.Canceled.
		cancelledItself := errors.Is(early.err, context.Canceled) && ctx.Err() == nil
		switch {
		case early.err == nil:
			early.err = errors.New("stopped early")
		case cancelledItself:
			early.err = errors.New("stopped early: " + early.err.Error())
		}
	}

	var errs []error
	for _, r := range slices.Backward(all) {
		r.cancel()
		<-r.done
		if r.err != nil && !errors.Is(r.err, context.Canceled) {
			errs = append(errs, fmt.Errorf("%s: %w", r.name, r.err))
		}
	}
	return errors.Join(errs...)
}
