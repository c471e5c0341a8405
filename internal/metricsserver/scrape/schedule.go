package scrape

import (
	"hash/crc32"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// A period is divided into slots, as many as give each nodesPerSlot. Scrapes begin together
	// at the start of a slot: waking the process for each would cost more than the scrape.
	minSlots, maxSlots, nodesPerSlot = 3, 15, 40
	// startStagger is by how much each node lengthens the spread of first scrapes, as upstream.
	startStagger = 8 * time.Millisecond
	// kubeletRefresh is the time in which a kubelet usually has a new sample.
	kubeletRefresh = 15 * time.Second
	// maxBackoffPeriods limits the pause for a node that is not ready.
	maxBackoffPeriods = 4
)

// A schedule computes when nodes are due. Phases go by the wall clock, so that they are the
// same in every replica; the times returned keep their monotonic reading.
type schedule struct {
	period time.Duration
	nodes  int // in the cluster
}

// phase returns where a node's slot begins, if all slots together last d.
func (s schedule) phase(node string, d time.Duration) time.Duration {
	slots := int64(min(max(s.nodes/nodesPerSlot, minSlots), maxSlots))
	slot := int64(crc32.ChecksumIEEE([]byte(node))) % slots
	return time.Duration(int64(d) / slots * slot)
}

// soon rounds t up to half the shortest slot, so that work out of turn is done together too.
func (s schedule) soon(t time.Time) time.Time { return notify.Align(t, s.period/maxSlots/2, 0) }

// first returns when to scrape a new node.
func (s schedule) first(node string, now time.Time) time.Time {
	spread := min(time.Duration(s.nodes)*startStagger, s.period/8)
	return s.soon(now.Add(s.phase(node, spread)))
}

// second returns when to take the sample that gives the first rate: within the first period,
// unless the first sample came so late that the window would be too short for one. Thousands
// of handshakes at once take seconds.
func (s schedule) second(firstDue, answered time.Time) time.Time {
	due := firstDue.Add(min(s.period*2/3, kubeletRefresh))
	if earliest := answered.Add(min(s.period, kubeletRefresh) / 4); due.Before(earliest) {
		return s.soon(earliest)
	}
	return due
}

// regular returns the node's next turn that leaves a useful window after last.
func (s schedule) regular(node string, last time.Time) time.Time {
	return s.turn(node, last.Add(s.period/3))
}

// turn returns the node's first turn from t on.
func (s schedule) turn(node string, t time.Time) time.Time {
	return notify.Align(t, s.period, s.phase(node, s.period))
}

// afterFailure returns when to try again, after so many consecutive failures.
func (s schedule) afterFailure(node string, now time.Time, failures int, ready bool) time.Time {
	switch {
	case !ready:
		return s.regular(node, now.Add(retry.Backoff(failures, s.period, maxBackoffPeriods*s.period)-s.period))
	case failures == 1:
		return s.soon(now.Add(s.period / 10))
	default:
		return s.turn(node, now.Add(s.period/10))
	}
}
