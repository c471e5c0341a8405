package scrape

import "time"

// A startup is a Scraper's first period, in which every node is dialed and sampled twice. It goes
// by how far the queue has got: the time that nodes spend waiting for a processor does not count.
type startup struct {
	period time.Duration
	began  time.Time     // of the first visit
	lag    time.Duration // the longest that one of its visits was overdue
	over   bool          // the Scraper has been ready
}

// includes reports whether a visit belongs to it.
func (s *startup) includes(due time.Time) bool { return !s.over && due.Sub(s.began) < s.period }

// note records that a visit begins.
func (s *startup) note(due, now time.Time) {
	if s.began.IsZero() {
		s.began = now
	}
	if s.includes(due) {
		s.lag = max(s.lag, now.Sub(due))
	}
}

// lasts reports whether the first period is still under way.
func (s *startup) lasts(waiting queue, now time.Time) bool {
	end := s.began.Add(s.lag + s.period)
	return s.began.IsZero() || now.Before(end) || len(waiting) > 0 && waiting[0].due.Before(end)
}

// behind reports whether it is under way, and late.
func (s *startup) behind(waiting queue, now time.Time) bool {
	return s.lag > s.period/10 && s.lasts(waiting, now)
}
