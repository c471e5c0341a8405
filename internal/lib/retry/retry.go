// Package retry provides exponential backoff, jitter and a cancellable sleep.
package retry

import (
	"context"
	"math/rand/v2"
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

// Jitter returns a random duration between half of d and d.
func Jitter(d time.Duration) time.Duration {
	if d <= 0 {
		return d
	}
	return d - rand.N(d/2+1)
}

// JitteredBackoff is Backoff with Jitter. Use it for requests to a server that many nodes share:
// they all fail at the moment of an outage, and would otherwise all retry at the same moments.
func JitteredBackoff(attempt int, base, limit time.Duration) time.Duration {
	return Jitter(Backoff(attempt, base, limit))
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
