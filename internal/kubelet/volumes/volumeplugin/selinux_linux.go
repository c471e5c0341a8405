package volumeplugin

import (
	"fmt"
	"slices"

	"k8s.io/mount-utils"
)

// StoresLabels reports whether the filesystem at path stores SELinux labels. On a host without
// SELinux, no filesystem does. StoresLabels uses only the mount table, so that a hung volume cannot block it.
func StoresLabels(path string) (bool, error) {
	mounts, err := readMounts()
	if err != nil {
		return false, fmt.Errorf("check for SELinux support: %w", err)
	}
	return storesLabels(mounts, path), nil
}

func storesLabels(mounts []mount.MountInfo, path string) bool {
	var nearest mount.MountInfo
	// Of two mounts on the same mount point, the later mount is on top.
	for _, m := range mounts {
		if len(m.MountPoint) >= len(nearest.MountPoint) && mount.PathWithinBase(path, m.MountPoint) {
			nearest = m
		}
	}
	return slices.Contains(nearest.SuperOptions, "seclabel") || slices.Contains(nearest.MountOptions, "seclabel")
}
