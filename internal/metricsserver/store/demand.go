package store

import (
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// DemandPeriod is how long a call of [Store.Demand] has an effect.
const DemandPeriod = 20 * time.Minute

// demand is a series of calls of Demand that are less than DemandPeriod apart.
type demand struct {
	begins notify.Signal

	mu          sync.Mutex // guards the fields below
	first, last time.Time
}

// Demand records that a client reads data that most kubelets offer only in their Summary: a Disk,
// Detail or Network. Summaries are large, so they are fetched only while there is demand.
func (s *Store) Demand() { s.DemandAt(time.Now()) }

// DemandAt is like Demand for a read at an earlier time, such as on another replica.
func (s *Store) DemandAt(at time.Time) {
	d := &s.demand
	d.mu.Lock()
	defer d.mu.Unlock()
	gap := at.Sub(d.last)
	if gap < time.Second {
		return // Replicas send each other's demands back.
	}
	d.last = at
	if gap >= DemandPeriod {
		d.first = at
		d.begins.Notify()
	}
}

// Demanded returns the time of the last demand, or zero.
func (s *Store) Demanded() time.Time {
	s.demand.mu.Lock()
	defer s.demand.mu.Unlock()
	return s.demand.last
}

// DemandedSince returns when demand last began, or zero.
func (s *Store) DemandedSince() time.Time {
	s.demand.mu.Lock()
	defer s.demand.mu.Unlock()
	return s.demand.first
}

// DemandBegins signals to one receiver when there is demand after a time without.
func (s *Store) DemandBegins() <-chan struct{} { return s.demand.begins }
