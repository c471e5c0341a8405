package eviction

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/units"
)

// This file has the warning for a node that keeps the memory model of the release that created it.

// advisoryProblems returns a warning if Config.Advisory reads less memory than the hard threshold requires.
func (m *Manager) advisoryProblems() []health.Problem {
	if m.cfg.Advisory == nil {
		return nil
	}
	free, err := m.cfg.Advisory.Free()
	if err != nil || free.Memory == nil {
		return nil // Run logs the errors of the same files.
	}
	available := value(free.Memory.AvailableBytes)
	t, _ := m.cfg.Policy.hardThreshold(MemoryAvailable)
	required := t.value.of(available + value(free.Memory.WorkingSetBytes))
	if available >= required {
		return nil
	}
	return []health.Problem{{
		Code: health.ResourcePressure, Severity: health.Warning, Field: "useMemAvailable",
		Message: fmt.Sprintf("the kernel reports %s of available memory, less than %s; a node that was created before 0.6.0 ignores that number, "+
			"so the OOM killer may act before an eviction", units.Size(available), units.Size(required)),
		Hint: `stop or limit pods or other processes. With "useMemAvailable: true" in its configuration, ` +
			`the node evicts a pod that grows during a shortage, and delays new pods during a severe one`,
	}}
}
