package store

import (
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Add creates an empty record for a node, replacing any existing one. Writes for unknown nodes are
// dropped, so a late response cannot resurrect a removed node.
func (s *Store) Add(t *Target) {
	status := v1alpha1.ScrapeStatus{Name: t.Name, State: v1alpha1.Pending}
	if t.Skip != "" {
		status.State = v1alpha1.Skipped
		status.Failure = &v1alpha1.Failure{Reason: v1alpha1.Excluded, Message: t.Skip}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	s.nodes[t.Name] = &Record{Status: status}
}

// Remove deletes a node's record.
func (s *Store) Remove(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	delete(s.nodes, node)
	if s.cfg.Observer != nil {
		s.cfg.Observer.Removed(node)
	}
}

// Next computes the snapshot for a report that has just arrived, without storing it. It retains
// only the report's strings.
func (s *Store) Next(t *Target, r *Report) *Snapshot {
	var prev *Snapshot // even if it has expired
	s.mu.RLock()
	if e := s.nodes[t.Name]; e != nil {
		prev = e.Snapshot
	}
	s.mu.RUnlock()
	return next(prev, r, time.Now(), limits{
		capacity:   t.Capacity,
		isRunning:  s.cfg.IsRunning,
		resolution: s.cfg.Resolution,
		minWindow:  s.minWindow(),
		maxAge:     s.cfg.MaxAge,
		detailAge:  s.diskAge(),
	})
}

// minWindow is the shortest window of a rate. In a shorter one the imprecision of timestamps would
// dominate.
func (s *Store) minWindow() time.Duration { return min(2*time.Second, s.cfg.Resolution/5) }

// WithDetails returns a copy of a snapshot with the details of a report that has just arrived.
func (s *Store) WithDetails(snapshot *Snapshot, r *Report) *Snapshot {
	detailed := snapshot.clone()
	detailed.setDetails(r, time.Now(), s.minWindow())
	return detailed
}

// Put stores the outcome of a scrape. A nil Snapshot or Disk leaves the last one in place.
func (s *Store) Put(r Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.nodes[r.Status.Name]
	if e == nil {
		return
	}

	s.version++
	e.Status = r.Status
	if r.Snapshot != nil {
		e.Snapshot = r.Snapshot
	}
	if r.Disk != nil {
		e.Disk = r.Disk
	}
	if r.Disk != nil || !r.DiskDeferred.IsZero() {
		e.DiskDeferred = r.DiskDeferred
	}
	e.Disk = s.current(*e).Disk
	if s.cfg.Observer != nil && (r.Snapshot != nil || r.Disk != nil) {
		s.cfg.Observer.Stored(r.Status.Name, r.Snapshot, r.Disk)
	}
}
