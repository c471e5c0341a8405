// Package slowcall lets a periodic reader stop waiting for a call without cancelling it.
//
// A reader that cancels a slow call and repeats it in its next period never gets a result, and adds to
// the load that makes the call slow. With [Do] the call finishes in the background, and the reader is
// one result behind for as long as the calls are slow.
//
// Goroutines: Do starts one per call, at most one per key. Close cancels them and waits for them.
package slowcall

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"
)

// ErrPending is returned while a call is running beyond its reader's timeout, and no late result is available.
var ErrPending = errors.New("no response yet")

// A Tracker records the running calls and the late results by key. It is safe for concurrent use.
type Tracker struct {
	maxAge time.Duration
	wg     sync.WaitGroup

	mu      sync.Mutex // guards the fields below
	running map[string]*call
	late    map[string]*call // the last call of each key, if it ended after its deadline
	closed  bool
}

// A call is one invocation of a function.
type call struct {
	deadline time.Time // when readers stop waiting
	cancel   context.CancelFunc
	done     chan struct{} // closed once the fields below are set

	value any
	err   error
	ended time.Time
}

// NewTracker returns a Tracker that serves a late result for maxAge after its arrival.
func NewTracker(maxAge time.Duration) *Tracker {
	return &Tracker{maxAge: maxAge, running: map[string]*call{}, late: map[string]*call{}}
}

// Do calls f, unless a call with that key is still running. If the key's previous call was late, Do returns
// that call's result immediately. Otherwise it waits for the running call, and returns ErrPending once that
// call has exceeded its timeout. A hung call therefore costs its readers one timeout in all.
//
// Neither ctx nor timeout cancels f, which needs a limit of its own. f may run after Do has returned, so it
// must not use variables that its caller changes. Several readers may receive one result, and must not
// modify it. All calls with one key must have the same type.
func Do[T any](ctx context.Context, t *Tracker, key string, timeout time.Duration, f func(context.Context) (T, error)) (T, error) {
	var none T
	c := t.start(ctx, key, timeout, func(ctx context.Context) (any, error) { return f(ctx) })
	if c == nil {
		return none, context.Canceled
	}

	select {
	case <-c.done:
	case <-time.After(min(timeout, time.Until(c.deadline))):
	case <-ctx.Done():
		return none, context.Cause(ctx)
	}
	select {
	case <-c.done:
		value, _ := c.value.(T) // a nil interface yields the zero value
		return value, c.err
	default:
		return none, ErrPending
	}
}

// start ensures that a call with the key is running, and returns the call whose result a reader gets. It
// returns nil after Close.
func (t *Tracker) start(ctx context.Context, key string, timeout time.Duration, f func(context.Context) (any, error)) *call {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil
	}
	maps.DeleteFunc(t.late, func(_ string, c *call) bool { return time.Since(c.ended) > t.maxAge })

	if t.running[key] == nil {
		callCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
		c := &call{deadline: time.Now().Add(timeout), cancel: cancel, done: make(chan struct{})}
		t.running[key] = c
		t.wg.Go(func() {
			defer cancel()
			c.value, c.err = f(callCtx)
			t.finish(key, c)
		})
	}
	if late := t.late[key]; late != nil {
		return late
	}
	return t.running[key]
}

func (t *Tracker) finish(key string, c *call) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c.ended = time.Now()
	close(c.done)
	delete(t.running, key)
	if c.ended.Before(c.deadline) {
		delete(t.late, key)
	} else {
		t.late[key] = c
	}
}

// Close cancels the running calls and waits for them. Do then returns [context.Canceled].
func (t *Tracker) Close() {
	t.mu.Lock()
	t.closed = true
	for _, c := range t.running {
		c.cancel()
	}
	t.mu.Unlock()
	t.wg.Wait()
}
