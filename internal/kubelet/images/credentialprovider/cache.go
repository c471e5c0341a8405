package credentialprovider

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	kubeletconfig "k8s.io/kubelet/config/v1"
	credentialproviderapi "k8s.io/kubelet/pkg/apis/credentialprovider/v1"
)

// The cache key types, in lookup order.
const (
	byImage    = credentialproviderapi.ImagePluginCacheKeyType
	byRegistry = credentialproviderapi.RegistryPluginCacheKeyType
	global     = credentialproviderapi.GlobalPluginCacheKeyType
)

// A cacheKey identifies a cached response.
type cacheKey struct {
	kind    credentialproviderapi.PluginCacheKeyType
	name    string // repository or registry
	account string // see accountKey
}

// keyOf returns the cache key of the given type for an image.
func keyOf(kind credentialproviderapi.PluginCacheKeyType, repository, account string) cacheKey {
	switch kind {
	case byImage:
		return cacheKey{kind, repository, account}
	case byRegistry:
		registry, _, _ := strings.Cut(repository, "/")
		return cacheKey{kind, registry, account}
	default:
		return cacheKey{kind, "", account}
	}
}

// accountKey returns the part of a cache key that identifies a service account and, for cacheType
// Token, the token.
func accountKey(id *identity, kind kubeletconfig.ServiceAccountTokenCacheType) string {
	parts := []any{id.account.Namespace, id.account.Name, id.account.UID, id.annotations}
	if kind == kubeletconfig.TokenServiceAccountTokenCacheType {
		parts = append(parts, fmt.Sprintf("%x", sha256.Sum256([]byte(id.token))))
	}
	key, err := json.Marshal(parts) // map keys are sorted
	if err != nil {
		panic(err) // unreachable: all values are strings
	}
	return string(key)
}

// A cache contains the responses of one plugin.
type cache struct {
	mu      sync.Mutex // guards entries
	entries map[cacheKey]cacheEntry
}

type cacheEntry struct {
	auth    map[string]credentialproviderapi.AuthConfig // immutable
	expires time.Time
}

func newCache() *cache { return &cache{entries: map[cacheKey]cacheEntry{}} }

// get returns the cached credentials for an image.
func (c *cache) get(repository, account string) (map[string]credentialproviderapi.AuthConfig, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, kind := range []credentialproviderapi.PluginCacheKeyType{byImage, byRegistry, global} {
		if cached, ok := c.entries[keyOf(kind, repository, account)]; ok && time.Now().Before(cached.expires) {
			return cached.auth, true
		}
	}
	return nil, false
}

// put caches a response, unless it has already expired, and drops expired entries.
func (c *cache) put(kind credentialproviderapi.PluginCacheKeyType, repository, account string, entry cacheEntry) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for key, cached := range c.entries {
		if !now.Before(cached.expires) {
			delete(c.entries, key)
		}
	}
	if now.Before(entry.expires) {
		c.entries[keyOf(kind, repository, account)] = entry
	}
}
