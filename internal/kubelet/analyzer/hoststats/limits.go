package hoststats

import (
	"errors"
	"fmt"
	"io/fs"
	"sync"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// NewLimited is like New, for a node that may run in a container. Its capacity and memory usage follow the
// container's limits, which the engine may change at any time. podsCgroup is the parent cgroup of all pods.
func NewLimited(dir string, limits func() container.Limits, podsCgroup string) *Host {
	tree := sync.OnceValues(cgroupfs.New)
	return &Host{dir: dir, limits: limits, podsCgroup: podsCgroup, usage: func(group string) (cgroupfs.Reading, error) {
		var usage cgroupfs.Reading
		t, err := tree()
		if err != nil {
			return usage, err
		}
		err = t.ReadUsage(group, &usage)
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
	limits := h.limits()
	limit := uint64(limits.Memory)
	if limit == 0 {
		return host, nil
	}
	usage, err := h.containerUsage(limits.Cgroup)
	if err != nil {
		return nil, fmt.Errorf("read the memory usage of the node's container: %w", err)
	}

	if h.MemoryModel == KernelEstimate {
		// A cgroup has no MemAvailable. As on the host, its page cache counts as available.
		usage.WorkingSet.N -= usage.ActiveCache.N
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

// containerUsage returns the memory that the node and its pods use. group is [container.Limits.Cgroup].
func (h *Host) containerUsage(group string) (cgroupfs.Reading, error) {
	if group == "" {
		return h.usage("/")
	}
	usage, err := h.usage(group)
	if err != nil {
		return usage, err
	}
	pods, err := h.usage(h.podsCgroup)
	if errors.Is(err, fs.ErrNotExist) {
		return usage, nil
	}
	usage.Memory.N += pods.Memory.N
	usage.WorkingSet.N += pods.WorkingSet.N
	usage.ActiveCache.N += pods.ActiveCache.N
	usage.RSS.N += pods.RSS.N
	return usage, err
}
