package notify

import (
	"sync"
	"time"
)

// A Ticker is like a [time.Ticker] whose ticks are at wall-clock multiples of its period. Tickers
// whose periods divide each other therefore wake an idle process once instead of once each, and the
// wake-up usually costs more than the work. The first tick may come at once.
type Ticker struct {
	C <-chan time.Time

	mu    sync.Mutex
	timer *time.Timer // guarded by mu; nil after Stop
}

// NewTicker returns a running Ticker. period must be positive.
func NewTicker(period time.Duration) *Ticker {
	ticks := make(chan time.Time, 1)
	t := &Ticker{C: ticks}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.timer = time.AfterFunc(UntilTick(period), func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.timer == nil {
			return
		}
		t.timer.Reset(UntilTick(period))
		select {
		case ticks <- time.Now():
		default: // the receiver is behind
		}
	})
	return t
}

// Stop ends the ticks. One that was already sent can still be received.
func (t *Ticker) Stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.timer != nil {
		t.timer.Stop()
		t.timer = nil
	}
}

// UntilTick returns the time until a Ticker of that period would tick next.
func UntilTick(period time.Duration) time.Duration {
	// Timers follow the monotonic clock, so one may fire just before its wall-clock time. The margin
	// keeps that tick from repeating.
	margin := min(period/100+1, 10*time.Millisecond)
	now := time.Now()
	return Align(now.Add(margin), period, 0).Sub(now)
}
