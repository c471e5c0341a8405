package podcgroup

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"k8s.io/apimachinery/pkg/types"
)

// Usage returns the working set of a pod's cgroup in bytes and its number of processes and threads.
// If the pod has no cgroup, the error matches fs.ErrNotExist.
func (m *Manager) Usage(uid types.UID) (workingSet, processes uint64, err error) {
	if err := validUID(uid); err != nil {
		return 0, 0, err
	}
	for _, group := range m.layout.Load().candidates(uid) {
		workingSet, err = m.workingSet(group)
		if err != nil {
			continue
		}
		if m.cfg.CountAllocated {
			workingSet += m.tree.swapUsage(group)
		}
		processes, err = m.tree.number("pids", group, "pids.current")
		return workingSet, processes, err
	}
	return 0, 0, fmt.Errorf("read the cgroup of pod %s: %w", uid, err)
}

// WorkingSet returns the working set of all pods in bytes, or 0 before the first pod is created.
func (m *Manager) WorkingSet() (uint64, error) {
	n, err := m.workingSet(m.AllPods())
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	return n, err
}

// workingSet returns a cgroup's memory usage minus its inactive file pages, as cAdvisor computes
// it. It applies [Config.CountAllocated].
func (m *Manager) workingSet(group string) (uint64, error) {
	t := m.tree
	inactiveKey, activeKey := "total_inactive_file", "total_active_file"
	if t.unified {
		inactiveKey, activeKey = "inactive_file", "active_file"
	}

	usage, err := t.memoryUsage(group)
	if err != nil {
		return 0, err
	}
	file, err := t.file("memory", group, "memory.stat")
	if err != nil {
		return 0, err
	}

	content, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	inactive, ok := statValue(content, inactiveKey)
	if !ok {
		return 0, fmt.Errorf("%s has no %s", file, inactiveKey)
	}
	workingSet := usage - min(inactive, usage)
	if m.cfg.CountAllocated {
		active, _ := statValue(content, activeKey)
		workingSet -= min(active, workingSet)
		if t.unified {
			// These pages count as swap too. A steady pod would seem to grow while the kernel swaps it out.
			swapCached, _ := statValue(content, "swapcached")
			workingSet -= min(swapCached, workingSet)
		}
	}
	return workingSet, nil
}

// memoryUsage returns a cgroup's bytes in memory, including its page cache.
func (t tree) memoryUsage(group string) (uint64, error) {
	if t.unified {
		return t.number("memory", group, "memory.current")
	}
	return t.number("memory", group, "memory.usage_in_bytes")
}

// swapUsage returns a cgroup's bytes in swap, or 0 if the kernel does not account for swap.
func (t tree) swapUsage(group string) uint64 {
	if t.unified {
		swap, _ := t.number("memory", group, "memory.swap.current")
		return swap
	}
	withSwap, _ := t.number("memory", group, "memory.memsw.usage_in_bytes")
	memory, err := t.number("memory", group, "memory.usage_in_bytes")
	if err != nil {
		return 0
	}
	return withSwap - min(memory, withSwap)
}

// UnswappableMemory returns how many bytes of the pods' anonymous memory their swap limits keep in memory. It is 0
// with cgroup v1, whose limit is on the sum of memory and swap.
func (m *Manager) UnswappableMemory() int64 {
	if !m.tree.unified {
		return 0
	}
	return m.tree.unswappable(m.AllPods())
}

// unswappable is UnswappableMemory for a cgroup and its descendants. A cgroup that cannot be read counts as
// swappable, since it has usually just been removed.
func (t tree) unswappable(group string) int64 {
	dir := filepath.Join(t.dirs[""], group)
	var own int64
	if limit, err := t.number("", group, "memory.swap.max"); err == nil { // "max" is no number
		stat, _ := os.ReadFile(filepath.Join(dir, "memory.stat"))
		active, _ := statValue(stat, "active_anon")
		inactive, _ := statValue(stat, "inactive_anon")
		if limit == 0 {
			return int64(active + inactive)
		}
		headroom := limit - min(t.swapUsage(group), limit)
		own = int64(active + inactive - min(headroom, active+inactive))
	}

	var below int64
	children, _ := os.ReadDir(dir)
	for _, child := range children {
		if child.IsDir() {
			below += t.unswappable(filepath.Join(group, child.Name()))
		}
	}
	return max(own, below)
}

// ThrottleMemory makes the kernel delay a pod's allocations beyond its current usage, until its cgroup is removed.
// It does nothing with cgroup v1, which cannot throttle, or if the pod has no cgroup.
func (m *Manager) ThrottleMemory(uid types.UID) error {
	if err := validUID(uid); err != nil || !m.tree.unified {
		return err
	}
	for _, group := range m.layout.Load().candidates(uid) {
		usage, err := m.tree.number("memory", group, "memory.current")
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return err
		}
		// The margin lets the pod shut down. It also keeps the write short, which would otherwise reclaim the excess.
		const margin = 8 << 20
		return m.tree.write("", group, "memory.high", strconv.FormatUint(usage+margin, 10))
	}
	return nil
}

// statValue returns one value from a file of "name value" lines.
func statValue(content []byte, name string) (uint64, bool) {
	for line := range bytes.Lines(content) {
		if text, ok := bytes.CutPrefix(line, []byte(name+" ")); ok {
			n, err := strconv.ParseUint(string(bytes.TrimSpace(text)), 10, 64)
			return n, err == nil
		}
	}
	return 0, false
}

// number reads a cgroup file that contains one number.
func (t tree) number(controller, group, name string) (uint64, error) {
	file, err := t.file(controller, group, name)
	if err != nil {
		return 0, err
	}
	content, err := os.ReadFile(file)
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseUint(string(bytes.TrimSpace(content)), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read %s: %w", file, err)
	}
	return n, nil
}

// file returns the path of a cgroup's control file.
func (t tree) file(controller, group, name string) (string, error) {
	if t.unified {
		controller = ""
	}
	mount, ok := t.dirs[controller]
	if !ok {
		return "", fmt.Errorf("this host has no cgroup controller %s", controller)
	}
	return filepath.Join(mount, group, name), nil
}
