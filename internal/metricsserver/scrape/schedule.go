package scrape

import (
	"hash/crc32"
	"time"

	"github.com/holdfast-dev/holdfast/internal/retry"
)

const (
	// slots is into how many parts a period is divided. Scrapes begin together at the start
	// of a slot: waking the process for each would cost more than the scrape.
	slots = 15
	// startStagger is by how much each node lengthens the spread of first scrapes, as upstream.
	startStagger = 8 * time.Millisecond
	// kubeletRefresh is the time in which a kubelet usually has a new sample.
	kubeletRefresh = 15 * time.Second
	// maxBackoffPeriods limits the pause for a node that is not ready.
	maxBackoffPeriods = 4
)

// A schedule computes when nodes are due. Phases go by the wall clock, so that they are the
// same in every replica; the times returned keep their monotonic reading.
type schedule struct{ period time.Duration }

// phase returns where a node's slot begins, if all slots together last d.
func phase(node string, d time.Duration) time.Duration {
	slot := crc32.ChecksumIEEE([]byte(node)) % slots
	return d / slots * time.Duration(slot)
}

// align returns the first time from t on that is phase past a multiple of unit.
func align(t time.Time, unit, phase time.Duration) time.Time {
	return t.Add(((phase-time.Duration(t.UnixNano()))%unit + unit) % unit)
}

// soon rounds t up to half a slot, so that work out of turn is done together too.
func (s schedule) soon(t time.Time) time.Time { return align(t, s.period/slots/2, 0) }

// first returns when to scrape a new node, one of so many.
func (s schedule) first(node string, now time.Time, nodes int) time.Time {
	spread := min(time.Duration(nodes)*startStagger, s.period/5)
	return s.soon(now.Add(phase(node, spread)))
}

// second returns when to take the sample that gives the first rate: within the first period.
func (s schedule) second(first time.Time) time.Time {
	return first.Add(min(s.period*2/3, kubeletRefresh))
}

// regular returns the node's next turn that leaves a useful window after last.
func (s schedule) regular(node string, last time.Time) time.Time {
	return s.turn(node, last.Add(s.period/3))
}

// turn returns the node's first turn from t on.
func (s schedule) turn(node string, t time.Time) time.Time {
	return align(t, s.period, phase(node, s.period))
}

// afterFailure returns when to try again, after so many consecutive failures.
func (s schedule) afterFailure(node string, now time.Time, failures int, ready bool) time.Time {
	switch {
	case !ready:
		return s.regular(node, now.Add(retry.Pause(failures, s.period, maxBackoffPeriods*s.period)-s.period))
	case failures == 1:
		return s.soon(now.Add(s.period / 10))
	default:
		return s.turn(node, now.Add(s.period/10))
	}
}
