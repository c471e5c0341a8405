package podcgroup

import (
	"os"
	"path/filepath"
	"strings"

	"k8s.io/utils/cpuset"
)

// CPUs returns the CPUs that the cgroup of all pods may use, or will inherit when it is created. It
// returns none if they are unknown.
func (m *Manager) CPUs() cpuset.CPUSet {
	mount := m.tree.dirs["cpuset"]
	file := "cpuset.effective_cpus"
	if m.tree.unified {
		mount = m.tree.dirs[""]
		file = "cpuset.cpus.effective"
	}
	if mount == "" {
		return cpuset.CPUSet{}
	}
	for group := filepath.Join("/", m.AllPods()); ; group = filepath.Dir(group) {
		if data, err := os.ReadFile(filepath.Join(mount, group, file)); err == nil {
			if cpus, err := cpuset.Parse(strings.TrimSpace(string(data))); err == nil && !cpus.IsEmpty() {
				return cpus
			}
		}
		if group == "/" {
			return cpuset.CPUSet{}
		}
	}
}
