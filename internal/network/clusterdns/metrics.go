package clusterdns

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/network/clusterdns/handover"
)

// Metrics exports the name server's counters. Its methods may be called concurrently.
type Metrics struct {
	last atomic.Pointer[handover.Counters]
}

// NewMetrics registers the counters.
func NewMetrics(r prometheus.Registerer) *Metrics {
	m := new(Metrics)
	m.Set(handover.Counters{})
	counter := func(name, help string, read func(*handover.Counters) uint64) {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 {
			return float64(read(m.last.Load()))
		}))
	}
	counter("holdfast_dns_queries_total", "Queries that the DNS server responded to.",
		func(c *handover.Counters) uint64 { return c.Queries })
	counter("holdfast_dns_server_failures_total", "Responses with the code SERVFAIL.",
		func(c *handover.Counters) uint64 { return c.ServerFailures })
	counter("holdfast_dns_cache_hits_total", "Queries that were answered from the cache.",
		func(c *handover.Counters) uint64 { return c.CacheHits })
	counter("holdfast_dns_forwarded_total", "Queries that were sent to upstream resolvers.",
		func(c *handover.Counters) uint64 { return c.Forwarded })
	counter("holdfast_dns_forward_failures_total", "Forwarded queries that no upstream resolver could answer.",
		func(c *handover.Counters) uint64 { return c.ForwardFailures })
	return m
}

// Set records the counters that the server last reported.
func (m *Metrics) Set(c handover.Counters) { m.last.Store(&c) }
