package podcgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strconv"

	v1 "k8s.io/api/core/v1"
)

// CheckMemoryLimit reports whether a pod's memory limit is lower than the limit that its cgroup has. If the
// pod's usage does not fit into the lower limit, it returns an error with upstream's message, and Ensure leaves
// the cgroup's limit unchanged. The usage includes what no running container holds, such as an emptyDir in memory.
func (m *Manager) CheckMemoryLimit(pod *v1.Pod) (lower bool, err error) {
	group := m.Group(pod)
	want := limitsOf(pod, &m.cfg).memory
	_, lower = m.tree.lowersMemoryLimit(group, want)
	if !lower {
		return false, nil
	}
	return true, m.tree.checkPodUsage(group, want)
}

// safeMemoryLimit returns the memory limit to write for a pod: want, or the cgroup's present limit while the
// pod's usage does not fit into want. Cgroup v1 rejects a limit below the usage, but v2 runs the OOM killer.
func (t tree) safeMemoryLimit(group string, want int64) int64 {
	have, lower := t.lowersMemoryLimit(group, want)
	if lower && t.checkPodUsage(group, want) != nil {
		return have
	}
	return want
}

// lowersMemoryLimit returns a cgroup's memory limit and whether want is lower. A limit of 0 means unlimited. It
// reports false if the cgroup does not exist, or has no memory controller.
func (t tree) lowersMemoryLimit(group string, want int64) (have int64, lower bool) {
	if want == 0 {
		return 0, false
	}
	name := "memory.limit_in_bytes"
	if t.unified {
		name = "memory.max"
	}
	limit, err := t.number("memory", group, name)
	switch {
	case errors.Is(err, strconv.ErrSyntax), limit > unlimitedV1: // v2 has the word "max"
		return 0, true
	case err != nil:
		return 0, false
	}
	return int64(limit), want < int64(limit)
}

// checkPodUsage returns an error unless a pod's memory usage is below limit. Unlike upstream, it omits the clean page cache.
func (t tree) checkPodUsage(group string, limit int64) error {
	usage, err := t.usageWithoutCleanCache(group)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("read the pod's memory usage: %w", err)
	case usage >= uint64(limit):
		return fmt.Errorf("attempting to set pod memory limit (%d) below current usage (%d)", limit, usage)
	}
	return nil
}

// usageWithoutCleanCache returns a cgroup's bytes in memory, less those that the kernel drops when it gets a lower
// limit. The files of a tmpfs count, because the kernel lists their pages as anonymous. Without memory.stat,
// everything counts.
func (t tree) usageWithoutCleanCache(group string) (uint64, error) {
	usage, err := t.memoryUsage(group)
	if err != nil {
		return 0, err
	}
	file, err := t.file("memory", group, "memory.stat")
	if err != nil {
		return 0, err
	}
	stat, _ := os.ReadFile(file)
	sum := func(keys ...string) (total uint64) {
		for _, key := range keys {
			value, _ := statValue(stat, key)
			total += value
		}
		return total
	}

	cache, unwritten := sum("total_active_file", "total_inactive_file"), sum("total_dirty", "total_writeback")
	if t.unified {
		cache, unwritten = sum("active_file", "inactive_file"), sum("file_dirty", "file_writeback")
	}
	clean := cache - min(unwritten, cache)
	return usage - min(clean, usage), nil
}

// ContainerUsage returns the bytes that a running container of a pod has in memory, without the clean page cache.
// It reports false if the container's cgroup cannot be read, as under a runtime with virtual machines.
func (m *Manager) ContainerUsage(pod *v1.Pod, containerID string) (uint64, bool) {
	usage, err := m.tree.usageWithoutCleanCache(m.Container(m.Group(pod), containerID))
	return usage, err == nil
}

// safeAllocatableMemory returns the memory limit to write for all pods together. While their working set does
// not fit into the configured limit, it returns the present limit and an error. Eviction acts on the same working
// set, and unlike the OOM killer it respects priorities and grace periods.
func (m *Manager) safeAllocatableMemory() (int64, error) {
	want := m.cfg.AllocatableMemory
	have, lower := m.tree.lowersMemoryLimit(m.AllPods(), want)
	if !lower {
		return want, nil
	}
	workingSet, err := m.WorkingSet()
	if err != nil {
		return have, err
	}
	if workingSet >= uint64(want) {
		return have, fmt.Errorf("the memory limit (%d) is below the pods' working set (%d)", want, workingSet)
	}
	return want, nil
}

// swapLimitOf returns the swap limit to write for a pod's cgroup, which may have been created under another setting.
func (m *Manager) swapLimitOf(group string) swapLimit {
	switch {
	case !m.V2():
		return ""
	case !m.cfg.NoSwap:
		return unlimitedSwap
	case m.tree.swapUsage(group) > 0: // the pod may not fit into its memory limit without swap
		return ""
	default:
		return noSwap
	}
}

// SwapUsage returns the bytes that a container of a pod has in swap, or 0 if they are unknown.
func (m *Manager) SwapUsage(pod *v1.Pod, containerID string) uint64 {
	return m.tree.swapUsage(m.Container(m.Group(pod), containerID))
}
