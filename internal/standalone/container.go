package standalone

import (
	"fmt"

	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/hoststats"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// prepareContainer does what a host's init system would have done, if the node runs in a container.
func prepareContainer() error {
	if err := container.DelegateCgroup(); err != nil {
		return fmt.Errorf(`make the container's cgroup controllers available to pods (see "holdfast doctor"): %w`, err)
	}
	// The mounts of a system container belong to its own init system.
	if container.Detect() == container.Application {
		_ = container.ShareMounts() // a pod that needs it is reported with the remedy
	}
	return nil
}

func (e *environment) followsContainerLimits() bool {
	return ptr.Deref(e.cfg.FollowContainerLimits, e.in.HasCautiousDefaults())
}

// containerWarnings returns the warning for an upgraded node that offers more memory than its container has.
func (e *environment) containerWarnings() []health.Problem {
	if e.cfg.FollowContainerLimits != nil || e.followsContainerLimits() {
		return nil
	}
	limit := container.ReadLimits().Memory
	if limit == 0 {
		return nil
	}
	capacity, _, err := hoststats.New(e.in.Root).Machine()
	offered := capacity.Memory().Value()
	if err != nil || offered <= limit {
		return nil
	}
	return []health.Problem{{
		Code:     health.ContainerLimitIgnored,
		Severity: health.Warning,
		Object:   health.Node(e.cfg.NodeName),
		Message:  fmt.Sprintf("the node offers %d MiB of memory, but its container has a limit of %d MiB", offered>>20, limit>>20),
		Hint:     `set "followContainerLimits: true" in its configuration; pods that request more than the limits then stop`,
	}}
}
