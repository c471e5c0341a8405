package auth

import (
	"crypto/sha256"
	"time"

	"golang.org/x/sync/singleflight"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
)

// cacheSize bounds each cache, in entries.
const cacheSize = 2048

// A cache remembers answers for a while. It keeps hashes of the questions, so no token
// outlives its request. It may be used by many goroutines.
type cache[V any] struct {
	entries *utilcache.LRUExpireCache
	asking  singleflight.Group
}

func newCache[V any]() *cache[V] {
	return &cache[V]{entries: utilcache.NewLRUExpireCache(cacheSize)}
}

// get returns the cached answer to a question, or calls ask, once for all who wait. Errors
// are not cached.
func (c *cache[V]) get(question []byte, ask func() (answer V, ttl time.Duration, err error)) (V, error) {
	key := sha256.Sum256(question)
	if answer, ok := c.entries.Get(key); ok {
		return *answer.(*V), nil
	}
	answer, err, _ := c.asking.Do(string(key[:]), func() (any, error) {
		answer, ttl, err := ask()
		if err == nil && ttl > 0 {
			c.entries.Add(key, &answer, ttl)
		}
		return &answer, err
	})
	return *answer.(*V), err
}
