package stats

import (
	"context"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// updateContainers queries the runtime for the usage of containers. On failure it retains the
// previous values and their timestamps.
func (c *Collector) updateContainers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	list, err := c.cfg.Runtime.ContainerStats(ctx)
	if !c.check("writable layers", "", err) {
		return
	}
	clear(c.containers)
	for _, s := range list {
		c.containers[s.GetAttributes().GetId()] = s
	}
}

// layerOf returns the usage of a container's writable layer, if the runtime has measured it.
func layerOf(s *runtimeapi.ContainerStats) (statsapi.FsStats, bool) {
	layer := s.GetWritableLayer()
	if layer.GetUsedBytes() == nil || layer.GetTimestamp() <= 0 {
		return statsapi.FsStats{}, false
	}
	return statsapi.FsStats{Time: metav1.Unix(0, layer.GetTimestamp()), UsedBytes: number(layer.GetUsedBytes()), InodesUsed: number(layer.GetInodesUsed())}, true
}

// readingOf returns a container's CPU and memory usage according to the runtime, or nil.
func readingOf(s *runtimeapi.ContainerStats) *cgroupfs.Reading {
	cpu, memory := s.GetCpu(), s.GetMemory()
	at := cpu.GetTimestamp()
	if at <= 0 {
		at = memory.GetTimestamp()
	}
	if at <= 0 {
		return nil
	}
	value := func(v *runtimeapi.UInt64Value) cgroupfs.Value {
		return cgroupfs.Value{N: v.GetValue(), Known: v != nil}
	}
	r := &cgroupfs.Reading{
		Time: time.Unix(0, at), CPU: value(cpu.GetUsageCoreNanoSeconds()),
		Memory: value(memory.GetUsageBytes()), WorkingSet: value(memory.GetWorkingSetBytes()), RSS: value(memory.GetRssBytes()),
		PageFaults: value(memory.GetPageFaults()), MajorPageFaults: value(memory.GetMajorPageFaults()), Swap: value(s.GetSwap().GetSwapUsageBytes()),
	}
	if left := memory.GetAvailableBytes().GetValue(); left > 0 && r.WorkingSet.Known { // 0 means unlimited
		r.MemoryLimit = cgroupfs.Value{N: r.WorkingSet.N + left, Known: true}
	}
	return r
}

// sandboxImage returns the image label of a pod's ready sandbox. The runtime is queried once per
// sandbox. If it reports no image, that of the first container stands in, because dashboards ignore
// series without one.
func (c *Collector) sandboxImage(ctx context.Context, of *source, before map[string]string) string {
	id := of.status.ReadySandbox().GetId()
	image, known := before[id]
	if !known {
		var err error
		image, err = c.cfg.Runtime.ImageOfSandbox(ctx, id)
		if !c.check("sandbox of pod", of.name(), err) {
			return ""
		}
	}
	if image == "" && len(of.pod.Spec.Containers) > 0 {
		image = of.pod.Spec.Containers[0].Image
	}
	c.sandboxImages[id] = image
	return image
}
