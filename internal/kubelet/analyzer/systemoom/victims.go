package systemoom

import (
	"slices"
	"strings"
	"sync"
)

// maxVictims exceeds the kills whose cgroup the kernel logs in a minute. An exit is inspected much sooner.
const maxVictims = 128

// Victims has the cgroups of the latest OOM kills. The zero value is ready, and safe for concurrent use.
type Victims struct {
	mu      sync.Mutex
	cgroups []string // oldest first
}

// Add records a kill in a cgroup.
func (v *Victims) Add(cgroup string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if cgroup == "" || slices.Contains(v.cgroups, cgroup) {
		return
	}
	if len(v.cgroups) == maxVictims {
		v.cgroups = slices.Delete(v.cgroups, 0, 1)
	}
	v.cgroups = append(v.cgroups, cgroup)
}

// Has reports whether the kernel has killed a process of a container. Every runtime names the cgroup after the ID.
func (v *Victims) Has(containerID string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.ContainsFunc(v.cgroups, func(cgroup string) bool { return strings.Contains(cgroup, containerID) })
}
