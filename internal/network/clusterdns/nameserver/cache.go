package nameserver

import (
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

const (
	// maxCacheTTL is in seconds, as in the CoreDNS configuration of kubeadm and k3s.
	maxCacheTTL = 30
	// maxCacheSize bounds the cache in bytes, counting entryOverhead for each response.
	maxCacheSize  = 256 << 10
	entryOverhead = 192
)

// A cacheKey contains everything that an upstream response depends on.
type cacheKey struct {
	// resolvers is part of the key so that a change of network takes effect at once.
	resolvers string
	name      string // in lower case
	qtype     uint16

	dnssecOK, checkingDisabled, authenticatedData bool
}

func newCacheKey(resolvers string, query *dns.Msg) cacheKey {
	opt := query.IsEdns0()
	return cacheKey{
		resolvers:         resolvers,
		name:              strings.ToLower(query.Question[0].Name),
		qtype:             query.Question[0].Qtype,
		dnssecOK:          opt != nil && opt.Do(),
		checkingDisabled:  query.CheckingDisabled,
		authenticatedData: query.AuthenticatedData,
	}
}

type cacheEntry struct {
	// response is in wire format, which takes a tenth of the memory of a dns.Msg.
	response []byte
	expires  time.Time
}

func (e cacheEntry) size() int { return len(e.response) + entryOverhead }

// A cache stores recent responses of upstream resolvers. The zero value is empty. It is safe for
// concurrent use.
type cache struct {
	mu      sync.Mutex // guards the fields below
	entries map[cacheKey]cacheEntry
	size    int
}

// get returns a copy of the response, with the remaining time as its TTL, or nil.
func (c *cache) get(key cacheKey) *dns.Msg {
	c.mu.Lock()
	entry, ok := c.entries[key]
	c.mu.Unlock()
	left := time.Until(entry.expires)
	response := new(dns.Msg)
	if !ok || left <= 0 || response.Unpack(entry.response) != nil {
		return nil
	}
	for _, rr := range dataRecords(response) {
		rr.Header().Ttl = uint32(left / time.Second)
	}
	return response
}

// put stores a response if it may be cached.
func (c *cache) put(key cacheKey, response *dns.Msg) {
	ttl := cacheTTL(response)
	if ttl == 0 {
		return
	}

	response.Compress = true
	packed, err := response.Pack()
	if err != nil || len(packed) > udpSize {
		return
	}
	entry := cacheEntry{append([]byte(nil), packed...), time.Now().Add(time.Duration(ttl) * time.Second)}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.entries == nil {
		c.entries = map[cacheKey]cacheEntry{}
	}

	c.removeLocked(key)
	// Entries are evicted in random order until the new entry fits.
	for other := range c.entries {
		if c.size+entry.size() <= maxCacheSize {
			break
		}
		c.removeLocked(other)
	}
	c.entries[key] = entry
	c.size += entry.size()
}

func (c *cache) removeLocked(key cacheKey) {
	if entry, ok := c.entries[key]; ok {
		c.size -= entry.size()
		delete(c.entries, key)
	}
}

// cacheTTL returns for how many seconds a response may be cached. A negative response is cached only if
// it has an SOA record (RFC 2308).
func cacheTTL(response *dns.Msg) uint32 {
	isConclusive := response.Rcode == dns.RcodeSuccess || response.Rcode == dns.RcodeNameError
	if response.Truncated || !isConclusive {
		return 0
	}

	ttl := uint32(maxCacheTTL)
	hasSOA := false
	for _, rr := range dataRecords(response) {
		ttl = min(ttl, rr.Header().Ttl)
	}

	for _, rr := range response.Ns {
		if soa, ok := rr.(*dns.SOA); ok {
			ttl = min(ttl, soa.Minttl)
			hasSOA = true
		}
	}

	isNegative := len(response.Answer) == 0 || response.Rcode == dns.RcodeNameError
	if isNegative && !hasSOA {
		return 0
	}
	return ttl
}

// dataRecords returns the records of all sections except OPT, whose TTL field contains flags.
func dataRecords(m *dns.Msg) []dns.RR {
	var all []dns.RR
	for _, section := range [][]dns.RR{m.Answer, m.Ns, m.Extra} {
		for _, rr := range section {
			if rr.Header().Rrtype != dns.TypeOPT {
				all = append(all, rr)
			}
		}
	}
	return all
}
