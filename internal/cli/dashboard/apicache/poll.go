package apicache

import (
	"context"
	"maps"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// retention is how long a Poller caches a response that no page requests.
const retention = 5 * time.Minute

// A Poller caches responses by key, so that any number of open pages cost one request per period.
// Its zero value is ready for use, also concurrently.
type Poller struct {
	mu      sync.Mutex
	entries map[string]*entry
}

// An entry is the cached result of the requests with one key.
type entry struct {
	lastUsed time.Time // guarded by Poller.mu

	mu      sync.Mutex // locked during a request; guards the fields below
	fetched time.Time
	value   any
	err     error
}

// A Request describes how to get a value. All requests with the same Key must have the same type T.
type Request[T any] struct {
	Key string
	// MaxAge is how long a value or an error is cached.
	MaxAge  time.Duration
	Timeout time.Duration
	Fetch   func(context.Context) (T, error)
}

// Get returns the cached result of r, or fetches it. With an error it returns the last good value,
// unless the API has rejected the request. If ctx is already done, it uses only the cache.
func Get[T any](ctx context.Context, p *Poller, r Request[T]) (T, error) {
	e := p.entry(r.Key)
	e.mu.Lock()
	defer e.mu.Unlock()
	if time.Since(e.fetched) >= r.MaxAge && ctx.Err() == nil {
		bounded, cancel := context.WithTimeout(ctx, r.Timeout)
		value, err := r.Fetch(bounded)
		cancel()
		if ctx.Err() == nil { // The error of a cancelled caller must not be cached for other callers.
			e.fetched = time.Now()
			e.err = err
		}
		isRejected := apierrors.IsForbidden(err) || apierrors.IsNotFound(err)
		if err == nil || isRejected {
			e.value = value
		}
	}
	value, _ := e.value.(T)
	return value, e.err
}

// entry returns the entry for key. When it has to create the entry, it also evicts the unused entries.
func (p *Poller) entry(key string) *entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	e := p.entries[key]
	if e == nil {
		if p.entries == nil {
			p.entries = map[string]*entry{}
		}
		maps.DeleteFunc(p.entries, func(_ string, e *entry) bool { return now.Sub(e.lastUsed) > retention })
		e = &entry{}
		p.entries[key] = e
	}
	e.lastUsed = now
	return e
}
