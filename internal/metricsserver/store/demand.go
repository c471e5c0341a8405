package store

import (
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// DemandPeriod is how long a call of [Store.Demand] has an effect.
const DemandPeriod = 20 * time.Minute

// A Scope is the set of nodes whose Summaries a client needs. Each scope includes those before it.
type Scope int

// The scopes.
const (
	NodesWithClaims Scope = iota // the client reads only persistent volumes
	AllNodes
)

// demand holds, for each scope, the latest series of calls of Demand that are less than DemandPeriod apart.
type demand struct {
	begins notify.Signal

	mu          sync.Mutex // guards the fields below
	first, last [AllNodes + 1]time.Time
}

// Demand records that a client reads data that most kubelets offer only in their Summary: a Disk,
// Detail or Network. Summaries are large, so they are fetched only while there is demand.
func (s *Store) Demand(scope Scope) {
	d := &s.demand
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	for included := range scope + 1 {
		if now.Sub(d.last[included]) >= DemandPeriod {
			d.first[included] = now
			d.begins.Notify()
		}
		d.last[included] = now
	}
}

// Demanded returns the time of the last demand that included a scope, or zero.
func (s *Store) Demanded(scope Scope) time.Time {
	s.demand.mu.Lock()
	defer s.demand.mu.Unlock()
	return s.demand.last[scope]
}

// DemandedSince returns when demand for a scope last began, or zero.
func (s *Store) DemandedSince(scope Scope) time.Time {
	s.demand.mu.Lock()
	defer s.demand.mu.Unlock()
	return s.demand.first[scope]
}

// DemandBegins signals to one receiver when there is demand for a scope after a time without.
func (s *Store) DemandBegins() <-chan struct{} { return s.demand.begins }
