package eviction

import (
	"context"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/runtimelabels"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
)

// emptyDir is the only volume source that counts. Upstream also counts ConfigMap volumes, but the
// kubelet writes those, not the pod.
const emptyDir = "emptyDir"

// staleAfter is the age at which stats are no longer used. They are normally at most ten seconds old.
const staleAfter = time.Minute

// Timeouts for refreshing the volume stats of all pods and for measuring the logs of one. Anything
// unknown by then is left to the next round.
const (
	refreshTimeout = 10 * time.Second
	logTimeout     = 5 * time.Second
)

// measure returns the usage of pods and their containers for a signal. It omits pods whose usage is
// unknown, and returns nil if the pods cannot be compared.
func (m *Manager) measure(ctx context.Context, s Signal, l layout, pods []*v1.Pod) map[types.UID]podUsage {
	all := map[types.UID]podUsage{}
	_, containsLayers := l.contains(s)
	needsLayers := s.isDisk() && containsLayers
	if needsLayers && !m.refreshLayers(ctx, pods, m.cfg.Timeout) && m.mayAwaitLayers() {
		return nil // a layer is still being measured, and without it the wrong pod might rank first
	}

	containers, err := m.containers(ctx, m.lastLayer)
	m.logChange("containers", err)
	if err != nil && needsLayers {
		return nil // the usage of writable layers is unknown
	}
	if s.isDisk() {
		m.refresh(ctx, pods, m.loss.at)
	}

	for _, pod := range pods {
		var usage podUsage
		var err error
		if s.isDisk() {
			usage, err = m.measureDisk(ctx, pod, containers[pod.UID])
		} else {
			usage, err = m.measureCgroup(pod, containers[pod.UID])
		}
		if err != nil {
			m.cfg.Log.Debug("cannot measure pod; excluding it from eviction", "pod", pod.Namespace+"/"+pod.Name, "podUID", pod.UID, "err", err)
			continue
		}
		all[pod.UID] = usage
	}
	if needsLayers {
		m.addExitedLayers(ctx, all)
	}
	return all
}

// A container is the runtime's stats of a running container.
type container struct {
	id string
	stats.ContainerStats
}

func (m *Manager) measureCgroup(pod *v1.Pod, containers []container) (usage podUsage, err error) {
	memory, processes, err := m.cfg.Cgroups.Usage(pod.UID)
	if err != nil {
		return podUsage{}, err
	}
	usage.Memory = &stats.MemoryStats{WorkingSetBytes: &memory}
	usage.ProcessStats = &stats.ProcessStats{ProcessCount: &processes}
	for i := range containers {
		usage.Containers = append(usage.Containers, containers[i].ContainerStats)
	}
	return usage, nil
}

// refresh measures the pods' volumes whose stats predate the last round or since, and then their other files. The order
// matters, and the layers must have been measured before. A deleted file then counts only if it was open while
// the layers and volumes were measured, so it is never added to the data that has replaced it.
func (m *Manager) refresh(ctx context.Context, pods []*v1.Pod, since time.Time) {
	volumesCtx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	m.cfg.Volumes.Refresh(volumesCtx, m.cfg.Period/2, pods...)
	if !since.IsZero() {
		m.cfg.Volumes.RefreshSince(volumesCtx, since, pods...)
	}

	filesCtx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	m.cfg.Files.Refresh(filesCtx, pods...)
}

// measureDisk returns a pod's ephemeral storage. The result is a lower bound if some stats are stale
// or missing.
func (m *Manager) measureDisk(ctx context.Context, pod *v1.Pod, containers []container) (podUsage, error) {
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	logs, err := m.cfg.Logs.LogUsage(ctx, pod)
	if err != nil {
		return podUsage{}, err
	}

	volumes := slices.Clone(m.cfg.Volumes.Volumes(pod))
	volumes = slices.DeleteFunc(volumes, func(v podvolumes.Measurement) bool {
		isDiskEmptyDir := v.Ephemeral && v.Source == emptyDir
		return !isDiskEmptyDir || v.Stale
	})
	extra := stillValid(m.cfg.Files.Usage(pod.UID), containers, volumes)

	usage := podUsage{files: extra.Files}
	for _, c := range containers {
		if c.Rootfs != nil {
			c.Rootfs = new(extra.Layer(c.id, *c.Rootfs))
		}
		usage.Containers = append(usage.Containers, c.ContainerStats)
	}

	for _, v := range volumes {
		v = extra.Volume(v)
		usage.VolumeStats = append(usage.VolumeStats, stats.VolumeStats{Name: v.Name, FsStats: stats.FsStats{
			Time: metav1.NewTime(v.Time), UsedBytes: v.UsedBytes, InodesUsed: v.InodesUsed,
		}})
	}

	for name, fs := range logs {
		found := false
		for i := range usage.Containers {
			if usage.Containers[i].Name == name {
				usage.Containers[i].Logs = &fs
				found = true
			}
		}
		if !found { // the container is not running
			usage.Containers = append(usage.Containers, stats.ContainerStats{Name: name, Logs: &fs})
		}
	}
	return usage, nil
}

// stillValid returns the part of extra that may be added to a pod's layers and volumes. extra is the
// storage that their stats miss, such as deleted files that are still open. It may be older than those
// stats, because a slow measurement is not repeated in every round. Its deleted files are then dropped:
// they may have been closed since, and their space reused.
func stillValid(extra ephemeral.Usage, containers []container, volumes []podvolumes.Measurement) ephemeral.Usage {
	if time.Since(extra.Time) >= staleAfter {
		return ephemeral.Usage{}
	}
	newerLayer := slices.ContainsFunc(containers, func(c container) bool { return c.Rootfs != nil && c.Rootfs.Time.After(extra.Time) })
	newerVolume := slices.ContainsFunc(volumes, func(v podvolumes.Measurement) bool { return v.Time.After(extra.Time) })
	if newerLayer || newerVolume {
		extra.Deleted = nil
	}
	return extra
}

// containers returns the runtime's stats of running containers, by pod. As upstream, the layer of a
// container that has exited does not count toward limits: the pod cannot free it. If Config.Layers is set,
// layerOf provides the usage of the layers.
func (m *Manager) containers(ctx context.Context, layerOf func(id string) *stats.FsStats) (map[types.UID][]container, error) {
	type response struct {
		requested time.Time
		list      []*runtimeapi.ContainerStats
	}
	got, err := slowcall.Do(ctx, m.calls, "container stats", m.cfg.Timeout, func(ctx context.Context) (response, error) {
		requested := time.Now()
		list, err := m.cfg.Runtime.ContainerStats(ctx)
		return response{requested, list}, err
	})
	if err != nil {
		return nil, fmt.Errorf("get container stats: %w", err)
	}

	all := map[types.UID][]container{}
	for _, c := range got.list {
		uid := types.UID(c.GetAttributes().GetLabels()[runtimelabels.PodUID])
		id := c.GetAttributes().GetId()
		if !slices.Contains(m.cfg.RunningContainers(uid), id) {
			continue
		}
		usage := containerStats(c, got.requested)
		if m.cfg.Layers != nil {
			usage.Rootfs = layerOf(id)
		}
		all[uid] = append(all[uid], container{id, usage})
	}
	return all, nil
}

// containerStats converts the stats of a container, without those that were stale when they were requested.
func containerStats(c *runtimeapi.ContainerStats, requested time.Time) stats.ContainerStats {
	out := stats.ContainerStats{Name: c.GetAttributes().GetMetadata().GetName()}
	fresh := func(nanos int64) bool { return nanos > 0 && requested.Sub(time.Unix(0, nanos)) < staleAfter }
	if memory := c.GetMemory(); memory.GetWorkingSetBytes() != nil && fresh(memory.GetTimestamp()) {
		out.Memory = &stats.MemoryStats{Time: metav1.Unix(0, memory.GetTimestamp()), WorkingSetBytes: new(memory.GetWorkingSetBytes().GetValue())}
	}
	if layer := c.GetWritableLayer(); layer.GetUsedBytes() != nil && fresh(layer.GetTimestamp()) {
		out.Rootfs = &stats.FsStats{
			Time:      metav1.Unix(0, layer.GetTimestamp()),
			UsedBytes: new(layer.GetUsedBytes().GetValue()), InodesUsed: new(layer.GetInodesUsed().GetValue()),
		}
	}
	return out
}
