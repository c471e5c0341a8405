package volumeplugin

import (
	"cmp"
	"fmt"

	"github.com/moby/sys/mountinfo"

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
	nearest := cmp.Or(mounttable.NewTable(mounts).At(path), &mountinfo.Info{})
	return hasOption(nearest.VFSOptions, "seclabel") || hasOption(nearest.Options, "seclabel")
}
