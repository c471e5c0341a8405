package eviction

import (
	"slices"

	v1 "k8s.io/api/core/v1"
)

// A pod can start on a filesystem only if these amounts are available.
const (
	minFreeBytes  = 100 << 20
	minFreeInodes = 1000
)

// Blocking returns the conditions that block new pods. The caller must not modify the result.
//
// In a cluster every pressure condition blocks new pods, because they can run elsewhere. With
// Config.SingleNode they cannot. DiskPressure then blocks new pods only after a pod was evicted for that
// pressure, or while there is too little space to run a pod.
func (m *Manager) Blocking() []v1.NodeConditionType {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.blocking
}

// blocking computes the result of Blocking.
func (m *Manager) blocking(conditions []v1.NodeConditionType) []v1.NodeConditionType {
	diskBlocks := m.evictedForDisk || m.diskExhausted
	if !m.cfg.SingleNode || diskBlocks {
		return conditions
	}
	return slices.DeleteFunc(slices.Clone(conditions), func(c v1.NodeConditionType) bool { return c == v1.NodeDiskPressure })
}

// setEvictedForDisk records whether eviction is relieving the current disk pressure.
func (m *Manager) setEvictedForDisk(evicted bool) {
	m.evictedForDisk = evicted
	if m.publishBlocking() {
		m.cfg.Changed()
	}
}

// publishBlocking stores the result of Blocking and reports whether it changed.
func (m *Manager) publishBlocking() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.mu.blocking
	m.mu.blocking = m.blocking(m.mu.conditions)
	return !slices.Equal(before, m.mu.blocking)
}

// exhaustsDisk reports whether a disk threshold is crossed so far that no pod could start.
func (p *Policy) exhaustsDisk(seen observations) bool {
	return slices.ContainsFunc(p.thresholds, func(t threshold) bool {
		if !t.signal.isDisk() || !t.crossed(seen, false) {
			return false
		}
		required := int64(minFreeBytes)
		if t.signal.resource() == inodes {
			required = minFreeInodes
		}
		return seen[t.signal].available < required
	})
}
