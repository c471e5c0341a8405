package scrape

import "time"

// A startup tracks a Scraper's first period, in which every node is dialed and sampled twice. It is
// measured by the queue's progress: time that nodes spend waiting for CPU does not count.
type startup struct {
	period time.Duration
	began  time.Time     // time of the first visit
	lag    time.Duration // the longest delay of any of its visits
	over   bool          // the Scraper has been ready
}

// includes reports whether a visit belongs to the startup.
func (s *startup) includes(due time.Time) bool { return !s.over && due.Sub(s.began) < s.period }

// recordVisit records the start of a visit.
func (s *startup) recordVisit(due, now time.Time) {
	if s.began.IsZero() {
		s.began = now
	}
	if s.includes(due) {
		s.lag = max(s.lag, now.Sub(due))
	}
}

// inProgress reports whether the first period is still in progress.
func (s *startup) inProgress(waiting queue, now time.Time) bool {
	end := s.began.Add(s.lag + s.period)
	if s.began.IsZero() || now.Before(end) {
		return true
	}
	return len(waiting) > 0 && waiting[0].due.Before(end)
}

// behind reports whether the startup is in progress and late.
func (s *startup) behind(waiting queue, now time.Time) bool {
	return s.lag > s.period/10 && s.inProgress(waiting, now)
}
