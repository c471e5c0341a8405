package hoststats

import (
	"fmt"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// NewLimited is like New, for a node that may run in a container. Its capacity and memory usage follow the
// container's limits, which the engine may change at any time.
func NewLimited(dir string) *Host {
	tree := sync.OnceValues(cgroupfs.New)
	return &Host{dir: dir, limits: container.ReadLimits, ownUsage: func() (cgroupfs.Reading, error) {
		var usage cgroupfs.Reading
		t, err := tree()
		if err != nil {
			return usage, err
		}
		err = t.ReadUsage("/", &usage)
		return usage, err
	}}
}

// limitCapacity lowers the host's capacity to the limits of the container.
func (h *Host) limitCapacity(capacity v1.ResourceList) {
	if h.limits == nil {
		return
	}
	limits := h.limits()
	if limits.Memory > 0 && limits.Memory < capacity.Memory().Value() {
		capacity[v1.ResourceMemory] = *resource.NewQuantity(limits.Memory, resource.BinarySI)
	}
	if limits.MilliCPU > 0 && limits.MilliCPU < capacity.Cpu().MilliValue() {
		capacity[v1.ResourceCPU] = *resource.NewMilliQuantity(limits.MilliCPU, resource.DecimalSI)
	}
}

// limitMemory returns the memory usage of the container if it has a limit, and otherwise that of the host.
// The container cannot get more than the host has available.
func (h *Host) limitMemory(host *stats.MemoryStats) (*stats.MemoryStats, error) {
	if h.limits == nil {
		return host, nil
	}
	limit := uint64(h.limits().Memory)
	if limit == 0 {
		return host, nil
	}
	usage, err := h.ownUsage()
	if err != nil {
		return nil, fmt.Errorf("read the memory usage of the node's container: %w", err)
	}

	belowLimit := limit - min(usage.WorkingSet.N, limit)
	available := min(belowLimit, *host.AvailableBytes)
	return &stats.MemoryStats{
		UsageBytes:      usage.Memory.Pointer(),
		WorkingSetBytes: usage.WorkingSet.Pointer(),
		RSSBytes:        usage.RSS.Pointer(),
		AvailableBytes:  &available,
	}, nil
}
