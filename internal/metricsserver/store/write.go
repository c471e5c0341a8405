package store

import (
	"cmp"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// Add gives a node an empty record, in place of any that it had. Writes for a node that was
// not added are dropped, so a late answer cannot bring back a node that is gone.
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

// Remove forgets a node.
func (s *Store) Remove(node string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.version++
	delete(s.nodes, node)
}

// Next computes the snapshot that follows from a report that has just arrived, without
// storing it. Of the report it keeps only the strings.
func (s *Store) Next(t *Target, r *Report) *Snapshot {
	return next(s.Snapshot(t.Name), r, step{
		now:      time.Now(),
		capacity: t.Capacity,
		// In a shorter window the imprecision of timestamps would dominate.
		minWindow: min(2*time.Second, s.cfg.Resolution/5),
		maxAge:    s.cfg.MaxAge,
	})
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
	e.Status, e.scraped = r.Status, s.version
	if r.Snapshot != nil {
		e.Snapshot = r.Snapshot
	}
	if r.Disk != nil {
		e.Disk, e.diskScraped = r.Disk, s.version
	}
	if r.OwnerSampled.After(e.OwnerSampled) {
		e.OwnerSampled = r.OwnerSampled
	}
	e.Record = s.current(e.Record)
}

// Since returns the records that were Put after a version, and the version to ask with next.
// A Disk that has not changed is left out. Since version 0 means every record, merged ones too.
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

// Merge stores those parts of another replica's record that are newer than ours. Its times
// must have been converted to our clock.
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
	}
	if r.Disk != nil && (e.Disk == nil || r.Disk.Received.After(e.Disk.Received)) {
		e.Disk = r.Disk
	}
	if r.OwnerSampled.After(e.OwnerSampled) {
		e.OwnerSampled = r.OwnerSampled
	}
}

// supersedes reports whether a is better than b, which may be nil. The first samples of a
// replica that has just started are newer than the usage that the others have, but no better.
func supersedes(a, b *Snapshot) bool {
	return b == nil || cmp.Or(cmp.Compare(a.Reports, b.Reports), a.Received.Compare(b.Received)) > 0
}
