// Package podsource delivers the pods of each source to the sync loop. [Static] builds static pods
// from the documents of a manifest directory or URL and always delivers the full set. [API] watches
// the pods bound to this node, and delivers the full set followed by deltas.
//
// Each source calls Deliver from its Run goroutine, one call at a time. API starts a second
// goroutine for the list and watch. All stop when the context is done. If Deliver is slow,
// intermediate states are skipped, but never the latest one.
package podsource

import (
	"context"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/kubelet/podconfig/desired"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// A Deliver receives a source's deliveries.
type Deliver func(ctx context.Context, d desired.Delivery)

// latest passes the most recent value to one reader, skipping values that were replaced in the
// meantime.
type latest[T any] struct {
	mu    sync.Mutex
	value T
	isSet bool          // put has been called
	wake  notify.Signal // a value is ready
}

func newLatest[T any]() *latest[T] { return &latest[T]{wake: notify.NewSignal()} }

func (l *latest[T]) put(v T) {
	l.mu.Lock()
	l.value = v
	l.isSet = true
	l.mu.Unlock()
	l.wake.Notify()
}

// repeat makes get return the current value once more, if there is one.
func (l *latest[T]) repeat() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isSet {
		l.wake.Notify()
	}
}

// get waits for the next put or repeat. It returns false when ctx is done.
func (l *latest[T]) get(ctx context.Context) (T, bool) {
	select {
	case <-ctx.Done():
		var none T
		return none, false
	case <-l.wake:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.value, true
}
