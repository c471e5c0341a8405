package store

import "time"

const (
	// clockTolerance is how far a node's clock may gain or lose between two responses before it counts as
	// stepped, that is, set forward or back. The HTTP Date header has whole seconds, so a step of less than a
	// second is never detected. A step of 2.5 s is always detected.
	clockTolerance = 1500 * time.Millisecond
	// publishDelay is the longest time from taking a sample to serving it, in a kubelet.
	publishDelay = 10 * time.Second
)

// observeClock compares the node's clock in s with that in prev, and records any step.
func (s *Snapshot) observeClock(prev *Snapshot) (stepped bool) {
	s.ClockSet = prev.ClockSet
	s.OldClock = prev.OldClock
	if s.Clock.IsZero() || prev.Clock.IsZero() {
		return false
	}
	expected := prev.Clock.Add(s.Received.Sub(prev.Received))
	// A late response looks like a backward step, and the next one like a forward step.
	gained := s.Clock.Sub(expected)
	if gained >= -s.Latency-clockTolerance && gained <= prev.Latency+clockTolerance {
		return false
	}
	s.ClockSet = s.Received
	s.OldClock = max(s.OldClock, expected.Add(prev.Latency+clockTolerance).UnixMilli())
	return true
}

// skew returns how far the node's clock is ahead of the server's, or zero if that is too little to
// measure.
func (s *Snapshot) skew() time.Duration {
	ahead := s.Clock.Sub(s.Received)
	isWithinTolerance := ahead >= -s.Latency-clockTolerance && ahead <= clockTolerance
	if s.Clock.IsZero() || isWithinTolerance {
		return 0
	}
	// Clock is truncated to whole seconds, and was read up to Latency before Received. Add half of each.
	return ahead + (time.Second+s.Latency)/2
}

// afterStep reports whether a timestamp is too late to have been read before the last clock step.
func (s *Snapshot) afterStep(unixMilli int64) bool {
	return s.ClockSet.IsZero() || unixMilli > s.OldClock
}

// byCurrentClock reports whether a sample that is new to a series was certainly taken after the last
// clock step. A kubelet responds from its cache, so a step reaches its samples later than its Date
// header.
func (u *update) byCurrentClock(s *Series, sample Sample) bool {
	previousReport := u.Received.Add(-u.elapsed)
	switch {
	case u.afterStep(sample.Time), previousReport.Sub(u.ClockSet) >= publishDelay:
		return true
	case s.Base.CPU == 0:
		// There is no earlier sample to compare with.
		return false
	case !s.BaseBeforeStep:
		// The previous sample was already taken after the step.
		return true
	default:
		// If the time fell and the counter did not, the step lies between the two samples.
		return sample.Time < s.Base.Time && sample.CPU >= s.Base.CPU
	}
}

// serverTime converts the timestamp of a new sample to the server's clock.
func (u *update) serverTime(unixMilli int64) int64 {
	now := u.Received.UnixMilli()
	unixMilli -= u.skew().Milliseconds()
	if age := between(unixMilli, now); age < 0 || age > longestSampling+publishDelay {
		return now
	}
	return unixMilli
}

// between returns the time between two Unix milliseconds. It saturates instead of overflowing.
func between(from, to int64) time.Duration {
	const limit = 1 << 43 // the year 2248
	return time.Duration(min(max(to, 0), limit)-min(max(from, 0), limit)) * time.Millisecond
}
