package notify

import (
	"context"
	"sync"
	"time"
)

// Readers lets a periodic writer skip the updates that no reader would see. A reader that arrives
// after a skipped update waits until the writer has caught up.
//
// The writer calls Skip whenever an update is due, receives from Waiting, and calls Updated after each
// attempt to update. A nil Readers stands for a permanent reader, so that nothing is skipped. All
// methods are safe for concurrent use.
type Readers struct {
	timeout time.Duration
	waiting Signal

	mu       sync.Mutex    // guards the fields below
	watchers int           // calls of Watch that have not been stopped
	skipped  bool          // an update was skipped since the last call of Updated
	deadline time.Time     // when readers stop waiting for updated
	updated  chan struct{} // closed by Updated; nil unless a reader has asked for an update
}

// NewReaders returns a Readers. timeout limits the wait for a skipped update. It counts from the moment
// at which the first reader requests that update.
func NewReaders(timeout time.Duration) *Readers {
	return &Readers{timeout: timeout, waiting: NewSignal()}
}

// Skip reports whether the writer may skip the update that is due, and records that it does.
func (r *Readers) Skip() bool {
	if r == nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.watchers > 0 || r.updated != nil {
		return false
	}
	r.skipped = true
	return true
}

// Waiting signals that a reader waits for a skipped update.
func (r *Readers) Waiting() <-chan struct{} {
	if r == nil {
		return nil
	}
	return r.waiting
}

// Updated releases the readers that wait. The writer also calls it after a failed update, because
// waiting longer would not help them.
func (r *Readers) Updated() {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.skipped = false
	if r.updated == nil {
		return
	}
	close(r.updated)
	r.updated = nil
	select {
	case <-r.waiting: // this update has served the request
	default:
	}
}

// Read returns once no skipped update is outstanding, the timeout has expired or ctx is done.
func (r *Readers) Read(ctx context.Context) {
	updated, deadline := r.request()
	if updated == nil {
		return
	}
	select {
	case <-updated:
	case <-time.After(time.Until(deadline)):
	case <-ctx.Done():
	}
}

// request asks the writer for a skipped update. It returns nil if there is none.
func (r *Readers) request() (updated <-chan struct{}, deadline time.Time) {
	if r == nil {
		return nil, time.Time{}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.skipped && r.updated == nil {
		r.updated = make(chan struct{})
		r.deadline = time.Now().Add(r.timeout)
		r.waiting.Notify()
	}
	return r.updated, r.deadline
}

// Watch is like Read, and no update is skipped from then until stop is called.
func (r *Readers) Watch(ctx context.Context) (stop func()) {
	r.addWatchers(1)
	r.Read(ctx)
	return func() { r.addWatchers(-1) }
}

func (r *Readers) addWatchers(n int) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.watchers += n
}
