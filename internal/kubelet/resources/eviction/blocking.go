package eviction

import (
	"slices"

	v1 "k8s.io/api/core/v1"
)

// Blocking returns the conditions that block new pods. The caller must not modify the result.
//
// In a cluster every pressure condition blocks new pods, because they can run elsewhere. With
// Config.SingleNode they cannot. A condition then blocks new pods only while its shortage is severe, and the
// binder delays just the workload of an evicted pod.
func (m *Manager) Blocking() []v1.NodeConditionType {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.blocking
}

// blocking computes the result of Blocking.
func (m *Manager) blocking(conditions []v1.NodeConditionType, seen observations) []v1.NodeConditionType {
	if !m.cfg.SingleNode {
		return conditions
	}
	severe := map[v1.NodeConditionType]bool{}
	for _, t := range m.cfg.Policy.thresholds {
		if t.crossed(seen, false) && t.shortage(seen, true).severe() {
			severe[t.signal.condition()] = true
		}
	}
	return slices.DeleteFunc(slices.Clone(conditions), func(c v1.NodeConditionType) bool { return !severe[c] })
}
