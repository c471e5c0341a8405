package hoststats

import "path/filepath"

// ThermalThrottle returns the CPUs' thermal_throttle directories in sysfs, if the host has any.
// They are a side channel through which a container can observe other workloads.
func (h *Host) ThermalThrottle() []string {
	paths, err := filepath.Glob(filepath.Join(h.root, "/sys/devices/system/cpu/cpu[0-9]*/thermal_throttle"))
	if err != nil {
		return nil // unreachable: the pattern is valid
	}
	return paths
}
