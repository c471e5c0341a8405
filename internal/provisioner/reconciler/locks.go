package reconciler

import (
	"context"
	"slices"
	"sync"

	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
)

// storageLocks serialize workers on the same path, and on the same storage under different paths.
// The zero value is ready for use.
type storageLocks struct {
	mu     sync.Mutex
	active []*storageLock
}

type storageLock struct {
	path     string
	entry    diskprobe.Entry
	released chan struct{} // closed by unlock
}

// lock waits until no other lock has the same path or overlapping storage. It fails only if ctx is
// done first.
func (l *storageLocks) lock(ctx context.Context, path string, entry diskprobe.Entry) (unlock func(), err error) {
	want := &storageLock{path, entry, make(chan struct{})}
	for other := l.tryLock(want); other != nil; other = l.tryLock(want) {
		select {
		case <-other.released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.active = slices.DeleteFunc(l.active, func(o *storageLock) bool { return o == want })
		close(want.released)
	}, nil
}

// tryLock acquires the lock, or returns the conflicting lock.
func (l *storageLocks) tryLock(want *storageLock) *storageLock {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, other := range l.active {
		if other.path == want.path || overlap(&want.entry, &other.entry) {
			return other
		}
	}
	l.active = append(l.active, want)
	return nil
}

// overlap reports whether two entries are both usable and share storage.
func overlap(a, b *diskprobe.Entry) bool {
	return a.Err == nil && b.Err == nil && a.Overlaps(*b)
}
