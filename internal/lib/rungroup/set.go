package rungroup

import (
	"context"
	"iter"
	"sync"
)

// A Set runs one goroutine for each key of a set that changes, such as one watch for each resource. The zero value
// runs none. A Set is not safe for concurrent use.
type Set[K comparable] struct {
	cancel  map[K]context.CancelFunc
	running sync.WaitGroup
}

// Sync calls run in a goroutine for each new key, and cancels the goroutines whose keys are gone. It does not wait
// for those. A key may be repeated.
func (s *Set[K]) Sync(ctx context.Context, keys iter.Seq[K], run func(context.Context, K)) {
	next := map[K]context.CancelFunc{}
	for key := range keys {
		if cancel := s.cancel[key]; cancel != nil {
			next[key] = cancel
		} else if next[key] == nil {
			ctx, cancel := context.WithCancel(ctx)
			next[key] = cancel
			s.running.Go(func() { run(ctx, key) })
		}
	}

	for key, cancel := range s.cancel {
		if next[key] == nil {
			cancel()
		}
	}
	s.cancel = next
}

// Stop cancels all goroutines, and waits for them.
func (s *Set[K]) Stop() {
	for _, cancel := range s.cancel {
		cancel()
	}
	s.cancel = nil
	s.running.Wait()
}
