// Package notify wakes goroutines: on demand with a coalescing Signal, and for periodic work at
// aligned times or only when its result has readers.
package notify

// A Signal tells a receiver that there is work, without carrying data. Any number of calls to
// Notify before a receive coalesce into one. A Signal is safe for concurrent use and is never
// closed.
type Signal chan struct{}

// NewSignal returns a Signal with no pending notification.
func NewSignal() Signal { return make(Signal, 1) }

// Notify makes a notification pending. It never blocks.
func (s Signal) Notify() {
	select {
	case s <- struct{}{}:
	default: // a notification is already pending
	}
}
