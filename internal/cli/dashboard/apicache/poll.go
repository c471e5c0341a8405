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

type entry struct {
	used time.Time // guarded by Poller.mu

	mu      sync.Mutex // held during a request; guards the fields below
	fetched time.Time
	value   any
	err     error
}

// A Request describes how to get a value. Requests with one key have one type.
type Request[T any] struct {
	Key     string
	MaxAge  time.Duration // of a cached value or error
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
		if err == nil || apierrors.IsForbidden(err) || apierrors.IsNotFound(err) {
			e.value = value
		}
	}
	value, _ := e.value.(T)
	return value, e.err
}

func (p *Poller) entry(key string) *entry {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	e := p.entries[key]
	if e == nil {
		if p.entries == nil {
			p.entries = map[string]*entry{}
		}
		maps.DeleteFunc(p.entries, func(_ string, e *entry) bool { return now.Sub(e.used) > retention })
		e = &entry{}
		p.entries[key] = e
	}
	e.used = now
	return e
}
