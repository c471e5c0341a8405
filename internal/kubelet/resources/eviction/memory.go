package eviction

import (
	"context"
	"fmt"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

const (
	// releaseInterval spaces out the forced garbage collections during lasting memory pressure.
	releaseInterval = time.Minute
	// maxLeakRate is the fastest leak, in bytes a second, that Settings.WatchMemory is meant to catch.
	maxLeakRate = 1 << 30
	// minWatchInterval is the shortest time between two readings of memory.
	minWatchInterval = 100 * time.Millisecond
)

// releaseMemory returns the agent's unused heap to the kernel, and reports whether it did.
func (m *Manager) releaseMemory() bool {
	if m.cfg.ReleaseMemory == nil || time.Since(m.releasedAt) < releaseInterval {
		return false
	}
	m.releasedAt = time.Now()
	m.cfg.ReleaseMemory()
	return true
}

// yieldOwnWork returns the reason to evict no pod while a child program holds a share of the memory, or "".
// The program may finish, unless the shortage is severe.
func (m *Manager) yieldOwnWork(s shortage) string {
	if s.signal != MemoryAvailable || m.cfg.LargestChild == nil {
		return ""
	}
	p, err := m.cfg.LargestChild()
	m.logChange("child programs", err)
	if err != nil || p.Memory < s.noise() {
		return ""
	}

	if s.severe() {
		m.cfg.Log.Warn("killing a child program to free memory", "command", p.Name, "bytes", p.Memory)
		m.logChange("kill of a child program", p.Kill())
	}
	return fmt.Sprintf("the node's own %s uses %s, and is stopped before any pod", p.Name, units.Size(p.Memory))
}

// awaitRound waits for the next round. While it watches memory, it returns as soon as memory has fallen further
// below a threshold. It also returns after an OOM kill, and when a disk is expected to cross a threshold.
//
// Settings.WatchMemory watches memory at all times. A single node also does so while memory is short or falling,
// which costs an idle node nothing.
//
// The kernel's own notifications do not serve: cgroup v2 has no usage thresholds, and those of v1 count the
// page cache. Instead, memory is read again by the time that the fastest leak could reach the threshold.
func (m *Manager) awaitRound(ctx context.Context) {
	policy := &m.cfg.Policy
	next := time.Now().Add(notify.UntilTick(m.cfg.Period))
	if !m.crossingAt.IsZero() && m.crossingAt.Before(next) {
		next = m.crossingAt
	}
	watch := policy.watchMemory || m.cfg.SingleNode && (m.memoryFalling || m.history.crosses(policy, MemoryAvailable))

	for seen := m.lastSeen; watch && ctx.Err() == nil; seen = m.observeMachine() {
		headroom, ok := policy.memoryHeadroom(m.lastSeen, seen)
		if headroom < 0 {
			return
		}
		wait := max(time.Duration(float64(headroom)/maxLeakRate*float64(time.Second)), minWatchInterval)
		if !ok || wait >= time.Until(next) {
			break
		}
		if !sleep(ctx, wait, m.oomKilled) {
			return
		}
	}
	sleep(ctx, time.Until(next), m.oomKilled)
}

// memoryFalling reports whether a threshold of memory is within reach, given the decrease between two rounds.
func (p *Policy) memoryFalling(before, now observations) bool {
	// The factor is generous, because a leak may have begun just before the second round.
	const reach = 50
	consumed := before[MemoryAvailable].available - now[MemoryAvailable].available
	headroom, ok := p.memoryHeadroom(now, now)
	return ok && consumed*reach > headroom
}

// memoryHeadroom returns how much more memory can be used before a round is due. A threshold that the last
// round already saw crossed needs another round only after a further decrease. ok is false without thresholds.
func (p *Policy) memoryHeadroom(lastRound, now observations) (headroom int64, ok bool) {
	for _, t := range p.thresholds {
		if _, known := now[t.signal]; !known || t.signal.resource() != v1.ResourceMemory {
			continue
		}
		s := t.shortage(now, false)
		left := s.available - min(s.threshold, lastRound[t.signal].available-s.noise())
		if !ok || left < headroom {
			headroom, ok = left, true
		}
	}
	return headroom, ok
}
