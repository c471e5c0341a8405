package stats

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// maxLayerAge is how long the usage of writable layers is reused while nothing suggests a change.
const maxLayerAge = time.Minute

// A query is a successful request for the usage of containers.
type query struct {
	at   time.Time
	disk disk // the filesystem of writable layers, as reported just before the request
}

// A response is the result of a query.
type response struct {
	query query
	list  []*runtimeapi.ContainerStats
}

// updateContainers queries the runtime for the usage of containers, unless the last response is
// recent enough. The query makes the runtime read every container's cgroups, which would be half of an
// idle node's CPU usage. On failure updateContainers retains the previous values and their timestamps.
func (c *Collector) updateContainers(ctx context.Context, pods []*v1.Pod) {
	now := query{time.Now(), c.runtimeDisks[containerDisk]}
	layersAreCurrent := now.at.Sub(c.queried.at) < maxLayerAge && now.disk.sameUsage(c.queried.disk)
	needsLayers := c.cfg.Layers == nil && !layersAreCurrent
	if !needsLayers && !slices.ContainsFunc(pods, c.needsRuntime) {
		return
	}

	c.queried = query{}
	got, err := slowcall.Do(ctx, c.calls, "container stats", c.cfg.Timeout, func(ctx context.Context) (response, error) {
		list, err := c.cfg.Runtime.ContainerStats(ctx)
		return response{now, list}, err
	})
	if !c.check("writable layers", "", err) {
		return
	}

	c.queried = got.query
	clear(c.containers)
	for _, s := range got.list {
		c.containers[s.GetAttributes().GetId()] = s
	}
}

// needsRuntime reports whether a pod needs new stats from the runtime in this collection. It does if
// a container runs on another kernel, and so has no processes on the host. If the runtime measures the
// layers, the pod also needs them for a container that is new or has an ephemeral storage limit.
func (c *Collector) needsRuntime(pod *v1.Pod) bool {
	runtimeMeasuresLayers := c.cfg.Layers == nil
	if runtimeMeasuresLayers && hasStorageLimit(pod) {
		return true
	}
	return slices.ContainsFunc(c.runningContainers(pod), func(id string) bool {
		if runtimeMeasuresLayers && c.containers[id] == nil {
			return true
		}
		podGroup := c.cfg.PodGroups.Group(pod)
		group := c.cfg.PodGroups.Container(podGroup, id)
		pids, _ := c.cfg.Groups.Processes(group)
		return len(pids) == 0
	})
}

func hasStorageLimit(pod *v1.Pod) bool {
	limited := func(c v1.Container) bool { return !c.Resources.Limits.StorageEphemeral().IsZero() }
	return slices.ContainsFunc(pod.Spec.Containers, limited) || slices.ContainsFunc(pod.Spec.InitContainers, limited)
}

// runningContainers returns the IDs of the newest container of each name, if that is running.
func (c *Collector) runningContainers(pod *v1.Pod) (ids []string) {
	status := c.status(pod)
	for i := range status.Containers {
		s := &status.Containers[i]
		if s.State == observed.Running && status.Container(s.Name).ID == s.ID {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// exitedContainers returns the IDs of the exited containers of pods.
func (c *Collector) exitedContainers(pods []*v1.Pod) map[string]bool {
	ids := map[string]bool{}
	for _, pod := range pods {
		status := c.status(pod)
		for i := range status.Containers {
			if s := &status.Containers[i]; s.State == observed.Exited {
				ids[s.ID] = true
			}
		}
	}
	return ids
}

// updateLayers measures the layers that are due, if Config.Layers is set. The runtime's own value for the
// usage of its filesystems is then out of date, so updateLayers replaces it in disks.
func (c *Collector) updateLayers(ctx context.Context, pods []*v1.Pod, disks *statsapi.RuntimeStats) {
	hasImageFS := disks != nil && disks.ImageFs != nil
	if c.cfg.Layers == nil || !hasImageFS {
		return
	}

	running := map[string]bool{}
	for _, pod := range pods {
		for _, id := range c.runningContainers(pod) {
			running[id] = true
		}
	}

	disk := disks.ImageFs
	diskUsed := ptr.Deref(disk.CapacityBytes, 0) - ptr.Deref(disk.AvailableBytes, 0)
	exited := c.exitedContainers(pods)
	_, err := slowcall.Do(ctx, c.calls, "layers", c.cfg.Timeout, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, c.cfg.Layers.Update(ctx, running, exited, diskUsed, maxLayerWait)
	})
	if c.check("writable layers", "", err) {
		if bytes, inodes, ok := c.cfg.Layers.Total(); ok {
			c.allLayers = &statsapi.FsStats{Time: c.oldestWalk(running), UsedBytes: &bytes, InodesUsed: &inodes}
		}
	}

	for _, fs := range []*statsapi.FsStats{disks.ImageFs, disks.ContainerFs} {
		if fs != nil && c.allLayers != nil {
			fs.Time = c.allLayers.Time
			fs.UsedBytes = c.allLayers.UsedBytes
			fs.InodesUsed = c.allLayers.InodesUsed
		}
	}
}

// oldestWalk returns the time that the total of all layers describes. Only the layers of running containers change.
func (c *Collector) oldestWalk(running map[string]bool) metav1.Time {
	oldest := metav1.Now()
	for id := range running {
		if layer, ok := c.cfg.Layers.Layer(id); ok && layer.Time.Before(&oldest) {
			oldest = layer.Time
		}
	}
	return oldest
}

// layer returns the usage of a container's writable layer, if it has been measured.
func (c *Collector) layer(id string) (statsapi.FsStats, bool) {
	if c.cfg.Layers != nil {
		return c.cfg.Layers.Layer(id)
	}
	return layerOf(c.containers[id])
}

// sameUsage reports whether the runtime has reported the same usage for d and other.
func (d disk) sameUsage(other disk) bool {
	if d.used == nil {
		return false
	}
	return ptr.Equal(d.used, other.used) && ptr.Equal(d.inodes, other.inodes)
}

// layerOf returns the usage of a container's writable layer, if the runtime has measured it.
func layerOf(s *runtimeapi.ContainerStats) (statsapi.FsStats, bool) {
	layer := s.GetWritableLayer()
	if layer.GetUsedBytes() == nil || layer.GetTimestamp() <= 0 {
		return statsapi.FsStats{}, false
	}
	return statsapi.FsStats{
		Time:       metav1.Unix(0, layer.GetTimestamp()),
		UsedBytes:  number(layer.GetUsedBytes()),
		InodesUsed: number(layer.GetInodesUsed()),
	}, true
}

// readingOf returns a container's CPU and memory usage according to the runtime, or nil.
func readingOf(s *runtimeapi.ContainerStats) *cgroupfs.Reading {
	cpu := s.GetCpu()
	memory := s.GetMemory()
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

// sandboxImages returns the image of each pod's ready sandbox, by the sandbox's ID. Only the cAdvisor metrics
// need it, and the query is expensive, so each sandbox is queried once, and only for those metrics. A sandbox
// is missing until its query has succeeded. If the runtime reports no image, the first container's image is used,
// because dashboards ignore series without an image.
//
// It may run concurrently with Run.
func (c *Collector) sandboxImages(ctx context.Context, pods []podState) map[string]string {
	ctx = context.WithoutCancel(ctx) // other requests share the result
	waitUntil := time.Now().Add(maxWait)
	images := make(map[string]string, len(pods))
	ready := make(map[any]bool, len(pods))
	logged := false
	for i := range pods {
		sandbox := pods[i].status.ReadySandbox()
		if sandbox == nil {
			continue
		}
		ready[sandbox.GetId()] = true
		image, err := c.sandboxImage(ctx, sandbox.GetId(), time.Until(waitUntil))
		if err != nil {
			c.errors.WithLabelValues("sandbox of pod").Inc()
			if !logged {
				c.cfg.Log.Warn("cannot read the image of a sandbox; omitting its label", "pod", pods[i].name(), "err", err)
				logged = true
			}
			continue
		}
		if containers := pods[i].pod.Spec.Containers; image == "" && len(containers) > 0 {
			image = containers[0].Image
		}
		images[sandbox.GetId()] = image
	}

	for id := range c.knownImages.Range {
		if !ready[id] {
			c.knownImages.Delete(id)
		}
	}
	return images
}

// sandboxImage returns the image that the runtime reports for a sandbox, and waits for at most timeout.
func (c *Collector) sandboxImage(ctx context.Context, id string, timeout time.Duration) (string, error) {
	known, _ := c.knownImages.Load(id)
	if image, ok := known.(string); ok {
		return image, nil
	}
	return slowcall.Do(ctx, c.calls, "image of "+id, timeout, func(ctx context.Context) (string, error) {
		image, err := c.cfg.Runtime.ImageOfSandbox(ctx, id)
		if err == nil {
			c.knownImages.Store(id, image)
		}
		return image, err
	})
}
