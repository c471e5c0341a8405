package diskprobe

import (
	"context"
	"sync"
	"time"
)

// A callTracker has the timeout for [withTimeout], and tracks the calls that have exceeded it and are
// still blocked.
type callTracker struct {
	timeout time.Duration
	overdue sync.Map // the set of their keys
}

// withTimeout returns the result of work, or ErrTimeout if work times out or an earlier call with
// the same key is still blocked. A successful result that arrives too late is passed to discard, if
// that is not nil.
func withTimeout[T any](ctx context.Context, c *callTracker, key string, work func() (T, error), discard func(T)) (T, error) {
	var none T
	if err := ctx.Err(); err != nil {
		return none, err
	}
	if _, hangs := c.overdue.Load(key); hangs {
		return none, ErrTimeout
	}

	type result struct {
		value T
		err   error
	}
	done := make(chan result)
	abandoned := make(chan struct{})
	defer close(abandoned)

	go func() {
		value, err := work()
		select {
		case done <- result{value, err}:
		case <-abandoned:
			if err == nil && discard != nil {
				discard(value)
			}
			c.overdue.Delete(key)
		}
	}()
	timer := time.NewTimer(c.timeout)
	defer timer.Stop()

	select {
	case r := <-done:
		return r.value, r.err
	case <-ctx.Done():
		return none, ctx.Err()
	case <-timer.C:
		c.overdue.Store(key, struct{}{})
		return none, ErrTimeout
	}
}

// staggered calls work for 0 to n-1 and waits for all calls. Each starts when the previous one has
// finished or turned out to be slow: healthy volumes share one thread, and unresponsive ones time
// out concurrently.
func staggered(n int, work func(i int)) {
	const slow = 10 * time.Millisecond
	var wg sync.WaitGroup
	defer wg.Wait()
	timer := time.NewTimer(slow)
	defer timer.Stop()
	for i := range n {
		done := make(chan struct{})
		wg.Go(func() {
			defer close(done)
			work(i)
		})
		timer.Reset(slow)
		select {
		case <-done:
		case <-timer.C:
		}
	}
}
