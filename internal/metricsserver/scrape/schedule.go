package scrape

import (
	"hash/crc32"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	// A period is divided into slots of about nodesPerSlot nodes. The scrapes of a slot start
	// together, because waking the process for each would cost more than the scrape.
	minSlots     = 3
	maxSlots     = 15
	nodesPerSlot = 40
	// startStagger is how much each node adds to the spread of first scrapes, as upstream.
	startStagger = 8 * time.Millisecond
	// kubeletRefresh is how often a kubelet usually produces a new sample.
	kubeletRefresh = 15 * time.Second
	// maxBackoffPeriods limits the backoff for a node that is not ready.
	maxBackoffPeriods = 4
)

// IdlePeriod is the time between scrapes without readers; see Config.Readers. It is the step of the
// history.
const IdlePeriod = time.Minute

// idlePhase is the offset within the minute of the scrapes without readers. It lies between the times at which
// a kubelet measures volumes, so that each scrape sees a new measurement. It also lies just before the full
// minute, so that the periodic work at the full minute can use the same scrape.
const idlePhase = IdlePeriod - 2*time.Second

// A schedule computes when nodes are due. Phases follow the wall clock, so they agree across
// replicas; the returned times retain their monotonic reading.
type schedule struct {
	period time.Duration
	nodes  int // in the cluster
}

// phase returns the offset of a node's slot when all slots together span d.
func (s schedule) phase(node string, d time.Duration) time.Duration {
	slots := int64(min(max(s.nodes/nodesPerSlot, minSlots), maxSlots))
	slot := int64(crc32.ChecksumIEEE([]byte(node))) % slots
	return time.Duration(int64(d) / slots * slot)
}

// roundUp rounds t up to half the shortest slot, so that unscheduled work is batched too.
func (s schedule) roundUp(t time.Time) time.Time { return notify.Align(t, s.period/maxSlots/2, 0) }

// soon returns a node's turn when all nodes are needed now.
func (s schedule) soon(node string, now time.Time) time.Time {
	spread := min(time.Duration(s.nodes)*startStagger, s.period/8)
	return now.Add(s.phase(node, spread))
}

// first returns when to scrape a new node.
func (s schedule) first(node string, now time.Time) time.Time { return s.roundUp(s.soon(node, now)) }

// second returns when to take a node's second sample, which yields its first rate. That is normally within the
// first period. It is later if the first sample arrived so late that the rate's window would be too short, as
// when thousands of concurrent handshakes take seconds.
func (s schedule) second(firstDue, received time.Time) time.Time {
	due := firstDue.Add(min(s.period*2/3, kubeletRefresh))
	if earliest := received.Add(min(s.period, kubeletRefresh) / 4); due.Before(earliest) {
		return s.roundUp(earliest)
	}
	return due
}

// regular returns the node's next slot that leaves a useful window after last.
func (s schedule) regular(node string, last time.Time) time.Time {
	return s.nextSlot(node, last.Add(s.period/3))
}

// nextSlot returns the start of the node's first slot at or after t.
func (s schedule) nextSlot(node string, t time.Time) time.Time {
	return notify.Align(t, s.period, s.phase(node, s.period))
}

// idleScrape returns when a node that was scraped at t is due without readers.
func idleScrape(t time.Time) time.Time {
	return notify.Align(t.Add(time.Second), IdlePeriod, idlePhase)
}

// expiry returns when the result of a scrape at t is too old for a reader, who then gets a new scrape. The
// result lasts less than a period, so that a client that reads once a period never gets the same sample twice.
func (s schedule) expiry(t time.Time) time.Time { return t.Add(s.period * 2 / 3) }

// afterFailure returns when to retry after the given number of consecutive failures.
func (s schedule) afterFailure(node string, now time.Time, failures int, ready bool) time.Time {
	switch {
	case !ready:
		backoff := retry.Backoff(failures, s.period, maxBackoffPeriods*s.period)
		return s.regular(node, now.Add(backoff-s.period))
	case failures == 1:
		return s.roundUp(now.Add(s.period / 10))
	default:
		return s.nextSlot(node, now.Add(s.period/10))
	}
}
