package standalone

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// prepareContainer does what a host's init system would have done, if the node runs in a container.
func prepareContainer() error {
	if err := container.DelegateCgroup(); err != nil {
		return fmt.Errorf(`make the container's cgroup controllers available to pods (see "holdfast doctor"): %w`, err)
	}
	// The mounts of a system container belong to its own init system.
	if container.Detect() == container.Application {
		_ = container.ShareMounts() // After a failure, each pod that needs shared mounts is reported with the remedy.
	}
	return nil
}
