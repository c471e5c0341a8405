package delegatedauth

import (
	"crypto/sha256"
	"time"

	utilcache "k8s.io/apimachinery/pkg/util/cache"
)

// A Cache is an LRU cache with expiring entries. It stores only hashes of its keys, so no token
// stays in memory after its request. It is safe for concurrent use.
type Cache[V any] struct{ entries *utilcache.LRUExpireCache }

// NewCache returns a Cache of at most size entries. size must be positive.
func NewCache[V any](size int) Cache[V] { return Cache[V]{utilcache.NewLRUExpireCache(size)} }

// Get returns the value of a key, unless it is absent or has expired.
func (c Cache[V]) Get(key []byte) (V, bool) {
	entry, _ := c.entries.Get(sha256.Sum256(key))
	value, ok := entry.(V)
	return value, ok
}

// Put stores a value for ttl. It does nothing if ttl is not positive.
func (c Cache[V]) Put(key []byte, value V, ttl time.Duration) {
	if ttl > 0 {
		c.entries.Add(sha256.Sum256(key), value, ttl)
	}
}
