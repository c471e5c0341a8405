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
	s.nodes[t.Name] = &entry{Record: Record{Status: status}}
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

func (s *Store) notifyLocked(node string, snapshot *Snapshot, disk *Disk) {
	if s.cfg.Observer != nil && (snapshot != nil || disk != nil) {
		s.cfg.Observer.Stored(node, snapshot, disk)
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

// Put stores the outcome of a scrape by this replica. A nil Snapshot or Disk, or a zero
// time, leaves the last one in place.
func (s *Store) Put(r Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.nodes[r.Status.Name]
	if e == nil {
		return
	}

	s.version++
	e.Status = r.Status
	e.scraped = s.version
	if r.Snapshot != nil {
		e.Snapshot = r.Snapshot
	}
	if r.Disk != nil {
		e.Disk = r.Disk
		e.diskScraped = s.version
	}
	if r.OwnerSampled.After(e.OwnerSampled) {
		e.OwnerSampled = r.OwnerSampled
	}
	e.Disk = s.current(e.Record).Disk
	s.notifyLocked(r.Status.Name, r.Snapshot, r.Disk)
}

// Since returns the records that were Put after version, and the version for the next call. An
// unchanged Disk is omitted. Version 0 returns every record, including merged ones.
func (s *Store) Since(version uint64) ([]Record, uint64) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var records []Record
	for _, e := range s.nodes {
		if version != 0 && e.scraped <= version {
			continue
		}
		r := s.current(e.Record)
		if version != 0 && e.diskScraped <= version {
			r.Disk = nil
		}
		records = append(records, r)
	}
	return records, s.version
}

// Merge stores the parts of another replica's record that are newer than the local ones. Its times
// must already be converted to the local clock.
func (s *Store) Merge(r Record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.nodes[r.Status.Name]
	if e == nil || e.Status.State == v1alpha1.Skipped {
		return
	}

	s.version++
	if r.Status.LastScrape.After(e.Status.LastScrape) {
		e.Status = r.Status
	}
	if r.Snapshot != nil && supersedes(r.Snapshot, s.current(e.Record).Snapshot) {
		e.Snapshot = r.Snapshot
	} else {
		r.Snapshot = nil
	}
	if r.Disk != nil && (e.Disk == nil || r.Disk.Received.After(e.Disk.Received)) {
		e.Disk = r.Disk
	} else {
		r.Disk = nil
	}

	s.notifyLocked(r.Status.Name, r.Snapshot, r.Disk)
	if r.OwnerSampled.After(e.OwnerSampled) {
		e.OwnerSampled = r.OwnerSampled
	}
}

// supersedes reports whether a is better than b, which may be nil. The first samples of a newly
// started replica are newer than the other replicas' usage, but less complete.
func supersedes(a, b *Snapshot) bool {
	if b == nil {
		return true
	}
	if a.Reports != b.Reports {
		return a.Reports > b.Reports
	}
	return a.Received.After(b.Received)
}
