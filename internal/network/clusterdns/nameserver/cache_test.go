package nameserver

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func message(t *testing.T, rcode int, answer, authority string) *dns.Msg {
	t.Helper()
	parse := func(text string) []dns.RR {
		if text == "" {
			return nil
		}
		rr, err := dns.NewRR(text)
		testkit.Must(t, err)
		return []dns.RR{rr}
	}
	m := new(dns.Msg).SetRcode(newQuery("a.test. A"), rcode).SetEdns0(udpSize, false)
	m.Answer, m.Ns = parse(answer), parse(authority)
	return m
}

func TestCacheTTL(t *testing.T) {
	const soa = "test. 3600 SOA ns.test. root.test. 1 1 1 1 7"
	truncated := message(t, dns.RcodeSuccess, "a.test. 10 A 192.0.2.1", "")
	truncated.Truncated = true
	for name, tc := range map[string]struct {
		response *dns.Msg
		want     uint32
	}{
		"short":                {message(t, dns.RcodeSuccess, "a.test. 10 A 192.0.2.1", ""), 10},
		"long":                 {message(t, dns.RcodeSuccess, "a.test. 86400 A 192.0.2.1", ""), maxCacheTTL},
		"zero":                 {message(t, dns.RcodeSuccess, "a.test. 0 A 192.0.2.1", ""), 0},
		"negative":             {message(t, dns.RcodeNameError, "", soa), 7},
		"negative without SOA": {message(t, dns.RcodeSuccess, "", ""), 0},
		"failure":              {message(t, dns.RcodeServerFailure, "", soa), 0},
		"truncated":            {truncated, 0},
	} {
		if got := cacheTTL(tc.response); got != tc.want {
			t.Errorf("%s: got %d, want %d", name, got, tc.want)
		}
	}
}

func TestCacheExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var c cache
		key := newCacheKey("", newQuery("a.test. A"))
		c.put(key, message(t, dns.RcodeSuccess, "a.test. 10 A 192.0.2.1", ""))
		time.Sleep(4 * time.Second)
		if got := c.get(key); got == nil || got.Answer[0].Header().Ttl != 6 {
			t.Errorf("after 4s: got %v, want a TTL of 6", got)
		}
		time.Sleep(6 * time.Second)
		if got := c.get(key); got != nil {
			t.Errorf("after 10s: got %v", got)
		}
	})
}

func TestCacheIsBounded(t *testing.T) {
	var c cache
	response := message(t, dns.RcodeSuccess, "a.test. 10 A 192.0.2.1", "")
	for i := range 10_000 {
		c.put(cacheKey{name: fmt.Sprint(i % 5000)}, response)
	}
	size := 0
	for _, e := range c.entries {
		size += e.size()
	}
	if size != c.size || size > maxCacheSize || size < maxCacheSize/2 {
		t.Errorf("holds %d bytes and counts %d; the limit is %d", size, c.size, maxCacheSize)
	}
}
