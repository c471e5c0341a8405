// Package retry provides exponential backoff and a cancellable sleep.
package retry

import (
	"context"
	"time"
)

// Backoff returns the delay after the given failed attempt, counted from 1. The delay starts at
// base and doubles with each attempt, up to limit.
func Backoff(attempt int, base, limit time.Duration) time.Duration {
	delay := base
	for range attempt - 1 {
		if delay >= limit/2 {
			return limit
		}
		delay *= 2
	}
	return min(delay, limit)
}

// Sleep waits for d, and reports false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}
