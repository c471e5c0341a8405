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

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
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
// it. It applies [Config.OmitSpareCache].
func (m *Manager) workingSet(group string) (uint64, error) {
	t := m.tree
	usageFile := "memory.usage_in_bytes"
	inactiveKey, activeKey, mappedKey := "total_inactive_file", "total_active_file", "total_mapped_file"
	if t.unified {
		usageFile = "memory.current"
		inactiveKey, activeKey, mappedKey = "inactive_file", "active_file", "file_mapped"
	}

	usage, err := t.number("memory", group, usageFile)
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
	if m.cfg.OmitSpareCache {
		active, _ := statValue(content, activeKey)
		mapped, _ := statValue(content, mappedKey)
		workingSet -= cgroupfs.SpareCache(workingSet, active, mapped)
	}
	return workingSet, nil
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
