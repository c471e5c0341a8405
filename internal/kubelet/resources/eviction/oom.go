package eviction

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

const (
	// oomSettleTime is how long the victim of an OOM kill may take to release its memory.
	oomSettleTime = 5 * time.Second
	// oomProblemDuration is how long an OOM kill remains a warning.
	oomProblemDuration = 10 * time.Minute
	// growerValidity is how long a workload that has exhausted memory also explains further OOM kills.
	growerValidity = 30 * time.Second
)

// An oomKill is a process that the kernel has killed because the host ran out of memory.
type oomKill struct {
	process, cgroup string
	memory          int64 // bytes
}

// hit reports whether the process belonged to a pod. In the name of a systemd slice, the UID has underscores.
func (k oomKill) hit(pod *v1.Pod) bool {
	return strings.Contains(strings.ReplaceAll(k.cgroup, "_", "-"), "pod"+string(pod.UID))
}

// A grower is the workload whose growth has exhausted memory. The zero value stands for none.
type grower struct {
	workload workload.Key
	from, to int64 // bytes
	found    time.Time
}

// grower returns the workload that has grown the most since before, if pods explain the shortage. before may be nil.
func (s shortage) grower(order []candidate, before *baseline, now time.Time) (most grower) {
	used := usageByWorkload(order)
	growth := s.growth(used, before)
	for i := range order {
		if key := workload.Of(order[i].pod); growth[key] > most.to-most.from {
			most = grower{workload: key, from: before.used[key], to: used[key], found: now}
		}
	}
	return most
}

// RecordOOMKill reports that the kernel has killed a process because the host ran out of memory. cgroup may be
// empty, and memory is in bytes. It does not block.
func (m *Manager) RecordOOMKill(process, cgroup string, memory int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.oomKills = append(m.mu.oomKills, oomKill{process, cgroup, memory})
	m.mu.oomKillAt = time.Now()
	m.oomKilled.Notify()
}

// oomKillUnsettled reports whether an OOM kill may have come between the reading of a signal and the measurement
// of the pods. The surviving pods would then be blamed for a shortage that has ended.
func (m *Manager) oomKillUnsettled(s Signal) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return s.resource() == v1.ResourceMemory && (len(m.mu.oomKills) > 0 || time.Since(m.mu.oomKillAt) < oomSettleTime)
}

// handleOOMKills publishes the problem for new OOM kills, and returns the pod that it has evicted, if any.
//
// The kernel prefers the largest process, which need not be the one that grew. A growing pod that has survived is
// evicted. Otherwise the kernel's victim would restart, grow back to its usual size, and be evicted for that growth.
func (m *Manager) handleOOMKills(ctx context.Context, seen observations, l layout) *evicted {
	m.mu.Lock()
	pending := len(m.mu.oomKills) > 0
	m.mu.Unlock()
	if !pending {
		return nil
	}
	order, _ := m.candidates(ctx, MemoryAvailable, l) // Without usage, the problem names no workload.

	m.mu.Lock()
	kills, at := m.mu.oomKills, m.mu.oomKillAt
	m.mu.oomKills = nil
	m.mu.Unlock()

	// Reconstruct the moment of the kill: nothing was available, and the victims still had their memory.
	exhausted := observation{capacity: seen[MemoryAvailable].capacity, at: at}
	for _, kill := range kills {
		if i := slices.IndexFunc(order, func(c candidate) bool { return kill.hit(c.pod) }); i >= 0 {
			order[i].used = max(order[i].used, kill.memory)
		}
	}

	before := m.baselines[MemoryAvailable]
	t, hasThreshold := m.cfg.Policy.hardThreshold(MemoryAvailable)
	isExplained := at.Sub(m.lastGrower.found) < growerValidity
	if !isExplained {
		m.lastGrower = t.shortage(observations{MemoryAvailable: exhausted}, true).grower(order, before, at)
	}
	m.mu.Lock()
	m.mu.oomProblem = oomProblem(kills[0], m.lastGrower, at)
	m.mu.Unlock()

	if isExplained || !hasThreshold {
		return nil
	}
	for i := range order {
		c := &order[i]
		grew := workload.Of(c.pod) == m.lastGrower.workload && before.leadsGrowth(c, order)
		survived := !slices.ContainsFunc(kills, func(k oomKill) bool { return k.hit(c.pod) })
		if grew && survived && c.overRequest(v1.ResourceMemory) > 0 {
			return m.evictForThreshold(c, t, exhausted, l)
		}
	}
	return nil
}

// hardThreshold returns the hard threshold of a signal, or else a threshold of zero.
func (p *Policy) hardThreshold(s Signal) (_ threshold, found bool) {
	for _, t := range p.thresholds {
		if t.signal == s && !t.soft {
			return t, true
		}
	}
	return threshold{signal: s}, false
}

func oomProblem(kill oomKill, cause grower, at time.Time) health.Problem {
	p := health.Problem{
		Code: health.OutOfMemory, Severity: health.Warning, Since: at,
		Message: "the host ran out of memory, and the kernel killed process " + kill.process,
		Hint:    "find what uses the memory, in pods or on the host, and limit it; or add memory",
	}
	if !cause.found.IsZero() {
		p.Message += fmt.Sprintf("; %s had grown from %s to %s", cause.workload, units.Size(cause.from), units.Size(cause.to))
		p.Hint = shellword.Remedyf("correct the growth of %s or limit its memory; or add memory", cause.workload)
	}
	return p
}
