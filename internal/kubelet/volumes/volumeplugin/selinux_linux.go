package volumeplugin

import (
	"fmt"

	"github.com/moby/sys/mountinfo"
	"k8s.io/mount-utils"

	"github.com/holdfast-dev/holdfast/internal/linux/mounttable"
)

// StoresLabels reports whether the filesystem at path stores SELinux labels. On a host without
// SELinux, no filesystem does. StoresLabels uses only the mount table, so that a hung volume cannot block it.
func StoresLabels(path string) (bool, error) {
	mounts, err := mounttable.Read(nil)
	if err != nil {
		return false, fmt.Errorf("check for SELinux support: %w", err)
	}
	return storesLabels(mounts, path), nil
}

func storesLabels(mounts []*mountinfo.Info, path string) bool {
	var nearest mountinfo.Info
	// Of two mounts on the same mount point, the later mount is on top.
	for _, m := range mounts {
		if len(m.Mountpoint) >= len(nearest.Mountpoint) && mount.PathWithinBase(path, m.Mountpoint) {
			nearest = *m
		}
	}
	return hasOption(nearest.VFSOptions, "seclabel") || hasOption(nearest.Options, "seclabel")
}
