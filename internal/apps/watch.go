package apps

import "sync"

// NextReport returns a channel that is closed when a round has next updated [Controller.Applications].
// It causes no round.
func (c *Controller) NextReport() <-chan struct{} { return c.reported.next() }

// A broadcast wakes any number of waiters. The zero value is ready for use.
type broadcast struct {
	mu      sync.Mutex    // guards the field below
	waiting chan struct{} // nil without waiters
}

func (b *broadcast) next() <-chan struct{} {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting == nil {
		b.waiting = make(chan struct{})
	}
	return b.waiting
}

func (b *broadcast) notify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.waiting != nil {
		close(b.waiting)
		b.waiting = nil
	}
}
