package cpumanager

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// Problems returns the pods that lack their exclusive CPUs, and the problems of the named node.
func (m *Manager) Problems(node string) []health.Problem {
	m.mu.Lock()
	defer m.mu.Unlock()
	var problems []health.Problem
	warn := func(code health.Code, object health.Object, message string, hint shellword.Remedy) {
		problems = append(problems, health.Problem{Code: code, Severity: health.Warning, Object: object, Message: message, Hint: hint})
	}
	if m.mu.err != nil {
		warn(health.CPUPinningFailed, health.Node(node), "cannot apply the CPU assignments: "+m.mu.err.Error(),
			"repair the disk or the container runtime that the message names; the node keeps retrying")
	}
	if missing := m.cfg.Policy.Reserved.Difference(m.mu.topology.cpus); m.cfg.Policy.Static && !missing.IsEmpty() {
		warn(health.ReservedCPUsUnavailable, health.Node(node),
			fmt.Sprintf("reservedSystemCPUs lists the unavailable CPUs %s; reserving %s", missing, m.mu.reserved),
			shellword.Remedyf("choose reservedSystemCPUs from %s, or bring the CPUs online", m.mu.topology.cpus))
	}
	for _, s := range m.podsLocked() {
		if s.err != nil {
			warn(health.CPUsNotExclusive, health.Pod(s.pod.Namespace, s.pod.Name), "runs on the shared CPUs: "+s.err.Error(),
				"stop another pod that has exclusive CPUs, reserve fewer CPUs, or bring CPUs online, and the pod is pinned")
		}
	}
	return problems
}
