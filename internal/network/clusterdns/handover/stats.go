package handover

import "time"

// Stats describe a server's work since it started.
type Stats struct {
	Counters
	Outages []Outage `json:"outages,omitempty"`
}

// Counters count queries.
type Counters struct {
	Queries         uint64 `json:"queries"`
	ServerFailures  uint64 `json:"serverFailures"` // responses with SERVFAIL, whatever the cause
	CacheHits       uint64 `json:"cacheHits"`
	Forwarded       uint64 `json:"forwarded"`
	ForwardFailures uint64 `json:"forwardFailures"`
}

// An Outage means that the resolvers of a zone have failed several queries in a row.
type Outage struct {
	Zone      string    `json:"zone"` // "." for all names that no other zone has
	Resolvers string    `json:"resolvers"`
	Cause     string    `json:"cause"`
	Since     time.Time `json:"since"`
}
