// Package fscall limits the wait for a filesystem that may hang, such as the share of a dead server.
//
// A blocked system call cannot be cancelled. Each function therefore runs the call in a goroutine, and
// abandons that goroutine when it stops waiting. The call may resume at any later time, so it must not
// write to variables that its caller still uses.
package fscall

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"
)

// ErrTimeout is returned when a call has exceeded its timeout, or an earlier call with its key still does.
var ErrTimeout = errors.New("it does not answer")

// Await returns the result of call, or the cause of ctx if that is done first.
func Await[T any](ctx context.Context, call func() (T, error)) (T, error) {
	if ctx.Err() != nil {
		var none T
		return none, context.Cause(ctx)
	}
	return await(ctx, call, nil)
}

// A Tracker records the calls in progress by key, which is usually a path. A hung filesystem then costs each
// key one timeout, and repeated attempts do not accumulate threads. The zero value is ready for use, and is
// safe for concurrent use.
type Tracker struct {
	mu        sync.Mutex // guards the fields below
	deadlines map[string][]time.Time
	// failedLate has the keys whose last call exceeded its timeout and then failed.
	failedLate map[string]bool
}

// retryDivisor divides the timeout for a key whose last call failed late. Each access to an automount point
// without its disk, or to a soft NFS mount without its server, does that, and must not cost a whole timeout.
const retryDivisor = 10

// Do is like [Await], but returns ErrTimeout after timeout. While a call is blocked beyond its timeout, Do
// returns ErrTimeout for that key immediately. If that call then fails, the next one gets a tenth of timeout.
func Do[T any](ctx context.Context, t *Tracker, key string, timeout time.Duration, call func() (T, error)) (T, error) {
	return Acquire(ctx, t, key, timeout, call, nil)
}

// Acquire is [Do] for a call that returns a resource. If an abandoned call succeeds, its result is passed to release.
func Acquire[T any](ctx context.Context, t *Tracker, key string, timeout time.Duration, call func() (T, error), release func(T)) (T, error) {
	var none T
	if ctx.Err() != nil {
		return none, context.Cause(ctx)
	}
	start := time.Now()
	deadline, ok := t.begin(key, timeout)
	if !ok {
		return none, ErrTimeout
	}

	ctx, cancel := context.WithDeadlineCause(ctx, deadline, ErrTimeout)
	defer cancel()
	return await(ctx, func() (T, error) {
		value, err := call()
		t.end(key, deadline, err != nil && time.Since(start) >= timeout)
		return value, err
	}, release)
}

// await always starts call. release may be nil.
func await[T any](ctx context.Context, call func() (T, error), release func(T)) (T, error) {
	type result struct {
		value T
		err   error
	}
	done := make(chan result) // unbuffered, so that exactly one side owns the result
	abandoned := make(chan struct{})
	go func() {
		value, err := call()
		select {
		case done <- result{value, err}:
		case <-abandoned:
			if err == nil && release != nil {
				release(value)
			}
		}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		close(abandoned)
		var none T
		return none, context.Cause(ctx)
	}
}

// begin records a call and returns its deadline, unless another call with the key is overdue.
func (t *Tracker) begin(key string, timeout time.Duration) (deadline time.Time, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	if slices.ContainsFunc(t.deadlines[key], func(other time.Time) bool { return !now.Before(other) }) {
		return time.Time{}, false
	}
	if t.deadlines == nil {
		t.deadlines = map[string][]time.Time{}
		t.failedLate = map[string]bool{}
	}
	if t.failedLate[key] {
		timeout /= retryDivisor
	}
	deadline = now.Add(timeout)
	t.deadlines[key] = append(t.deadlines[key], deadline)
	return deadline, true
}

func (t *Tracker) end(key string, deadline time.Time, failedLate bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.deadlines[key], deadline.Equal)
	t.deadlines[key] = slices.Delete(t.deadlines[key], i, i+1)
	if len(t.deadlines[key]) == 0 {
		delete(t.deadlines, key)
	}

	if failedLate {
		t.failedLate[key] = true
	} else {
		delete(t.failedLate, key)
	}
}
