package stats

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// pod reads the cgroups of a pod and its running containers. It also returns their processes.
func (c *Collector) pod(lastCPU map[string]cpuReading, state *podState) (p statsapi.PodStats, pids []int) {
	pod := state.pod
	p = statsapi.PodStats{
		PodRef:     statsapi.PodReference{Name: pod.Name, Namespace: pod.Namespace, UID: string(pod.UID)},
		Containers: make([]statsapi.ContainerStats, 0, len(pod.Spec.Containers)),
	}
	if sandbox := state.status.ReadySandbox(); sandbox != nil {
		p.StartTime = startTime(time.Unix(0, sandbox.GetCreatedAt()))
	} else if pod.Status.StartTime != nil {
		p.StartTime = *pod.Status.StartTime
	}
	if err := c.cfg.Groups.Read(state.group, &c.reading); c.checkCgroup(partPodCgroup, state.name(), err) {
		p.CPU = c.cpuStats(state.group, &c.reading, lastCPU)
		p.Memory = memoryStats(&c.reading)
		p.IO = ioStats(&c.reading)
		p.Swap = swapStats(&c.reading)
	}

	for i := range state.status.Containers {
		s := &state.status.Containers[i]
		if s.State != observed.Running || state.status.Container(s.Name) != s {
			continue // only the newest container of each name counts
		}
		container, containerPIDs := c.container(lastCPU, state, s)
		p.Containers = append(p.Containers, container)
		pids = append(pids, containerPIDs...)
	}
	if len(pids) > 0 && len(state.virtual) == 0 {
		p.ProcessStats = &statsapi.ProcessStats{ProcessCount: new(uint64(len(pids)))}
	}
	return p, pids
}

// container reads the cgroup of a running container, and returns its stats and processes. With
// gVisor or Kata that cgroup is empty or missing, and only the runtime knows the usage.
func (c *Collector) container(lastCPU map[string]cpuReading, state *podState, s *observed.ContainerStatus) (statsapi.ContainerStats, []int) {
	stats := statsapi.ContainerStats{Name: s.Name, StartTime: startTime(s.CreatedAt)}
	group := c.cfg.PodGroups.Container(state.group, s.ID)
	pids, _ := c.cfg.Groups.Processes(group) // a missing cgroup has none

	var r *cgroupfs.Reading
	if len(pids) > 0 {
		err := c.cfg.Groups.Read(group, &c.reading)
		if c.checkCgroup(partContainerCgroup, state.name()+"/"+s.Name, err) {
			r = &c.reading
			c.checkOOM(state.pod, s, group, r, len(pids))
		}
	} else {
		r = readingOf(c.containers[s.ID])
		if r != nil {
			state.virtual[s.ID] = r
		}
	}

	if r != nil {
		stats.CPU = c.cpuStats(group, r, lastCPU)
		stats.Memory = memoryStats(r)
		stats.IO = ioStats(r)
		stats.Swap = swapStats(r)
	}
	return stats, pids
}

// addStorage adds the usage of layers, logs and volumes to p, and their sum with the pod's other
// files, unless a part of that sum is unknown. It returns the measurements behind p.VolumeStats.
func (c *Collector) addStorage(ctx context.Context, p *statsapi.PodStats, state *podState, node *statsapi.NodeStats) []podvolumes.Measurement {
	logs, err := c.cfg.Logs.LogUsage(ctx, state.pod)
	complete := c.check("logs of pod", state.name(), err)
	if !complete {
		logs = nil
	}
	other := c.cfg.Files.Usage(state.pod.UID)
	var layers *statsapi.FsStats
	if node.Runtime != nil {
		layers = node.Runtime.ContainerFs
	}

	var sum storage
	for i := range p.Containers {
		container := &p.Containers[i]
		id := state.status.Container(container.Name).ID
		if layer, ok := c.layer(id); ok {
			container.Rootfs = onDisk(other.Layer(id, layer), layers)
			sum.add(container.Rootfs)
		} else {
			complete = false
		}
		if used, ok := logs[container.Name]; ok {
			container.Logs = onDisk(used, node.Fs)
		}
	}
	c.addExitedLayers(&sum, state.status)
	for _, used := range logs {
		sum.add(&used)
	}
	for _, f := range other.Files {
		sum.add(&statsapi.FsStats{Time: metav1.NewTime(other.Time), UsedBytes: &f.Bytes, InodesUsed: &f.Inodes})
	}

	measured := slices.Clone(c.cfg.Volumes.Volumes(state.pod))
	for i := range measured {
		measured[i] = other.Volume(measured[i])
		v := volumeStats(state.pod.Namespace, measured[i])
		if measured[i].Ephemeral {
			sum.add(&v.FsStats)
		}
		p.VolumeStats = append(p.VolumeStats, v)
	}
	// The volumes of a pod without running containers may not exist.
	if complete && (len(p.Containers) == 0 || emptyDirsMeasured(state.pod, measured)) {
		p.EphemeralStorage = sum.stats(node.Fs)
	}
	return measured
}

// emptyDirsMeasured reports whether measured has every disk-backed emptyDir that a container of pod mounts.
func emptyDirsMeasured(pod *v1.Pod, measured []podvolumes.Measurement) bool {
	for i := range pod.Spec.Volumes {
		v := &pod.Spec.Volumes[i]
		if !podvolumes.OnDisk(v) || slices.ContainsFunc(measured, func(m podvolumes.Measurement) bool { return m.Name == v.Name }) {
			continue
		}
		mounts := func(c v1.Container) bool {
			return slices.ContainsFunc(c.VolumeMounts, func(m v1.VolumeMount) bool { return m.Name == v.Name })
		}
		if slices.ContainsFunc(pod.Spec.Containers, mounts) || slices.ContainsFunc(pod.Spec.InitContainers, mounts) {
			return false
		}
	}
	return true
}

// addExitedLayers adds the layers of a pod's exited containers to sum, if Config.Layers is set. Upstream omits
// them, although they occupy the disk.
func (c *Collector) addExitedLayers(sum *storage, status *observed.Status) {
	if c.cfg.Layers == nil {
		return
	}
	for i := range status.Containers {
		container := &status.Containers[i]
		if container.State != observed.Exited {
			continue
		}
		if layer, ok := c.cfg.Layers.Layer(container.ID); ok {
			if layer.Time.After(container.FinishedAt) {
				layer.Time = metav1.Now() // The layer no longer changes, so it does not make the sum older.
			}
			sum.add(&layer)
		}
	}
}

// volumeStats converts a measurement to upstream's type.
func volumeStats(namespace string, m podvolumes.Measurement) statsapi.VolumeStats {
	v := statsapi.VolumeStats{Name: m.Name, FsStats: statsapi.FsStats{
		Time: metav1.NewTime(m.AsOf()), AvailableBytes: m.AvailableBytes, CapacityBytes: m.CapacityBytes, UsedBytes: m.UsedBytes,
		InodesFree: m.InodesFree, Inodes: m.Inodes, InodesUsed: m.InodesUsed,
	}}
	if m.Claim != "" {
		v.PVCRef = &statsapi.PVCReference{Namespace: namespace, Name: m.Claim}
	}
	return v
}

// onDisk returns used completed with the capacity and free space of disk, as upstream does.
func onDisk(used statsapi.FsStats, disk *statsapi.FsStats) *statsapi.FsStats {
	if disk != nil {
		used.CapacityBytes = disk.CapacityBytes
		used.AvailableBytes = disk.AvailableBytes
		used.Inodes = disk.Inodes
		used.InodesFree = disk.InodesFree
	}
	return &used
}

// storage sums a pod's ephemeral storage.
type storage struct {
	bytes, inodes uint64
	oldest        metav1.Time
	known         bool
}

func (s *storage) add(f *statsapi.FsStats) {
	if f == nil || f.UsedBytes == nil {
		return
	}
	s.bytes += *f.UsedBytes
	if f.InodesUsed != nil {
		s.inodes += *f.InodesUsed
	}
	if !s.known || f.Time.Before(&s.oldest) {
		s.oldest = f.Time
	}
	s.known = true
}

func (s *storage) stats(disk *statsapi.FsStats) *statsapi.FsStats {
	if !s.known {
		return nil
	}
	return onDisk(statsapi.FsStats{Time: s.oldest, UsedBytes: &s.bytes, InodesUsed: &s.inodes}, disk)
}
