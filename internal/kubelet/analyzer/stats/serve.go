package stats

import (
	"context"
	"encoding/json"
	"slices"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
)

// SummaryJSON returns the last collection as upstream's Summary, including volume health. If
// cpuAndMemory is set, it has only CPU, memory and swap stats. The caller must not modify the
// result.
func (c *Collector) SummaryJSON(ctx context.Context, cpuAndMemory bool) ([]byte, error) {
	last, err := c.Last(ctx)
	if err != nil {
		return nil, err
	}
	if cpuAndMemory {
		e := &last.cpuAndMemory
		e.once.Do(func() { e.data, e.err = json.Marshal(onlyCPUAndMemory(last.Summary)) })
		return e.data, e.err
	}
	e := &last.full
	e.once.Do(func() { e.data, e.err = json.Marshal(withHealth(last)) })
	return e.data, e.err
}

// ResourceMetrics returns the body of /metrics/resource for the last collection. The caller must
// not modify the result.
func (c *Collector) ResourceMetrics(ctx context.Context) ([]byte, error) {
	last, err := c.Last(ctx)
	if err != nil {
		return nil, err
	}
	e := &last.resource
	e.once.Do(func() {
		e.data = resourcemetrics.Append(make([]byte, 0, resourceBytes(last.Summary)), last.Summary, last.Failed)
	})
	return e.data, nil
}

// CompactMetrics is like ResourceMetrics for resourcemetrics.CompactType.
func (c *Collector) CompactMetrics(ctx context.Context) ([]byte, error) {
	last, err := c.Last(ctx)
	if err != nil {
		return nil, err
	}
	e := &last.compact
	e.once.Do(func() { e.data = last.encodeCompact() })
	return e.data, nil
}

// encodeCompact gives each pod the start time of its status, where the Summary has that of its sandbox. A reader
// assumes that a pod's counters were zero at its start, and the disk counters of its cgroup outlive a sandbox.
func (c *Collection) encodeCompact() []byte {
	summary := *c.Summary
	summary.Pods = slices.Clone(summary.Pods)
	for i := range c.pods {
		if start := c.pods[i].pod.Status.StartTime; start != nil {
			summary.Pods[i].StartTime = *start
		}
	}
	return resourcemetrics.AppendCompact(nil, &summary, c.activity, c.Failed)
}

// resourceBytes estimates the size of the /metrics/resource response.
func resourceBytes(s *statsapi.Summary) int {
	const headers, perPod, perContainer = 4096, 400, 500
	n := headers
	for i := range s.Pods {
		n += perPod + perContainer*len(s.Pods[i].Containers)
	}
	return n
}

// CadvisorMetrics returns the body of /metrics/cadvisor. The first call after each collection reads
// the cgroups. The caller must not modify the result.
func (c *Collector) CadvisorMetrics(ctx context.Context) ([]byte, error) {
	last, err := c.Last(ctx)
	if err != nil {
		return nil, err
	}
	e := &last.cadvisor
	e.once.Do(func() {
		machine := c.machine()
		e.data = cadvisormetrics.Append(nil, machine, c.groups(last, machine, c.sandboxImages(ctx, last.pods)))
	})
	return e.data, nil
}

// onlyCPUAndMemory returns a copy of s reduced to CPU, memory and swap stats.
func onlyCPUAndMemory(s *statsapi.Summary) *statsapi.Summary {
	node := &s.Node
	out := &statsapi.Summary{
		Node: statsapi.NodeStats{
			NodeName: node.NodeName, StartTime: node.StartTime, CPU: node.CPU, Memory: node.Memory, Swap: node.Swap,
			SystemContainers: containersCPUAndMemory(node.SystemContainers),
		},
		Pods: make([]statsapi.PodStats, len(s.Pods)),
	}
	for i := range s.Pods {
		p := &s.Pods[i]
		out.Pods[i] = statsapi.PodStats{
			PodRef: p.PodRef, StartTime: p.StartTime, CPU: p.CPU, Memory: p.Memory, Swap: p.Swap, Containers: containersCPUAndMemory(p.Containers),
		}
	}
	return out
}

func containersCPUAndMemory(all []statsapi.ContainerStats) []statsapi.ContainerStats {
	out := make([]statsapi.ContainerStats, len(all))
	for i := range all {
		c := &all[i]
		out[i] = statsapi.ContainerStats{Name: c.Name, StartTime: c.StartTime, CPU: c.CPU, Memory: c.Memory, Swap: c.Swap}
	}
	return out
}
