package standalone

import (
	"fmt"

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
		_ = container.ShareMounts() // After a failure, each pod that needs shared mounts is reported with the remedy.
	}
	return nil
}

// containerWarnings returns the warning for an upgraded node that offers more memory than its container has.
func (e *environment) containerWarnings() []health.Problem {
	if !e.ignoresContainerLimitsByDefault() {
		return nil
	}
	limit := container.ReadLimits().Memory
	if limit == 0 {
		return nil
	}
	capacity, _, err := hoststats.NewLimited(e.in.Root, e.containerLimits(), "").Machine()
	if err != nil {
		return nil
	}
	return memoryLimitWarnings(e.cfg.NodeName, capacity.Memory().Value(), limit)
}

// memoryLimitWarnings returns a warning if the node offers more bytes of memory than its container's limit.
func memoryLimitWarnings(node string, offered, limit int64) []health.Problem {
	if offered <= limit {
		return nil
	}
	return []health.Problem{{
		Code:     health.ContainerLimitIgnored,
		Severity: health.Warning,
		Object:   health.Node(node),
		Message:  fmt.Sprintf("the node offers %d MiB of memory, but its container has a limit of %d MiB", offered>>20, limit>>20),
		Hint:     `set "followContainerLimits: true" in its configuration; pods that request more than the limits then stop`,
	}}
}
