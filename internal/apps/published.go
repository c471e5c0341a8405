package apps

import (
	"context"
	"sync"
	"sync/atomic"
)

// A published is a value that Run sets, and that other components must not read before the records have been loaded.
// It is safe for concurrent use.
type published[T any] struct {
	value   atomic.Pointer[T]
	isSet   chan struct{}
	markSet func()
}

func newPublished[T any]() *published[T] {
	isSet := make(chan struct{})
	return &published[T]{isSet: isSet, markSet: sync.OnceFunc(func() { close(isSet) })}
}

// set replaces the value, which must not be changed afterwards.
func (p *published[T]) set(value T) {
	p.value.Store(&value)
	p.markSet()
}

// get returns the latest value, and waits for the first. It fails only if ctx is done.
func (p *published[T]) get(ctx context.Context) (value T, _ error) {
	select {
	case <-p.isSet:
		return *p.value.Load(), nil
	case <-ctx.Done():
		return value, ctx.Err()
	}
}
