package reconciler

import (
	"context"
	"slices"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// storageLocks keep two workers off the same path, and off the same storage under
// two paths. The zero value is ready for use.
type storageLocks struct {
	mu   sync.Mutex
	held []*storageLock
}

type storageLock struct {
	path     string
	entry    diskprobe.Entry
	released chan struct{} // closed by unlock
}

// lock fails only if ctx is done first.
func (l *storageLocks) lock(ctx context.Context, path string, entry diskprobe.Entry) (unlock func(), err error) {
	mine := &storageLock{path, entry, make(chan struct{})}
	for other := l.try(mine); other != nil; other = l.try(mine) {
		select {
		case <-other.released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.held = slices.DeleteFunc(l.held, func(o *storageLock) bool { return o == mine })
		close(mine.released)
	}, nil
}

// try takes the lock, or returns the one that is in its way.
func (l *storageLocks) try(mine *storageLock) *storageLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range l.held {
		if other.path == mine.path || overlap(&mine.entry, &other.entry) {
			return other
		}
	}
	l.held = append(l.held, mine)
	return nil
}

func overlap(a, b *diskprobe.Entry) bool {
	return a.Err == nil && b.Err == nil && a.Overlaps(*b)
}
