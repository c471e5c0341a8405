package stats

import (
	"context"
	"errors"
	"io/fs"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// collect builds one Collection.
func (c *Collector) collect(ctx context.Context) *Collection {
	c.failed = false
	before := c.cpu
	c.cpu = make(map[string]cpuReading, len(before))
	pods := c.cfg.Pods()
	s := &statsapi.Summary{Node: c.node(ctx, before), Pods: make([]statsapi.PodStats, 0, len(pods))}
	collection := &Collection{Summary: s, Volumes: make([][]podvolumes.Measurement, 0, len(pods)), pods: make([]source, 0, len(pods)), layers: c.images[1].path}
	c.updateLayers(ctx)
	logsCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	for _, pod := range pods {
		status, err := c.cfg.Statuses.Get(pod.UID)
		if err != nil {
			status = nil // the PLEG reports runtime errors
		}
		measured := c.cfg.Volumes.Volumes(pod)
		s.Pods = append(s.Pods, c.pod(logsCtx, before, pod, status, measured, s.Node.Fs))
		collection.Volumes = append(collection.Volumes, measured)
		collection.pods = append(collection.pods, source{pod, status})
	}
	collection.Failed = c.failed
	return collection
}

// node reads the node's stats.
func (c *Collector) node(ctx context.Context, before map[string]cpuReading) statsapi.NodeStats {
	now := metav1.Now()
	node := statsapi.NodeStats{NodeName: c.cfg.Node}
	free, err := c.cfg.Machine.Free()
	if c.check("machine", err) {
		node.Memory, node.Rlimit, node.Swap = free.Memory, free.Rlimit, free.Swap
		if node.Rlimit != nil {
			node.Rlimit.Time = now
		}
		if node.Swap != nil {
			node.Swap.Time = now
		}
	}
	if err := c.cfg.Groups.Read("/", &c.reading); c.check("cgroup of the machine", err) {
		r := &c.reading
		node.CPU = c.cpuStats("/", r, before)
		if own := memoryStats(r); own != nil {
			// Available memory and the working set come from the host; the other fields from the
			// root cgroup.
			if node.Memory != nil {
				own.AvailableBytes, own.WorkingSetBytes = node.Memory.AvailableBytes, node.Memory.WorkingSetBytes
			}
			node.Memory = own
		}
		node.IO = ioStats(r)
	}
	if node.Memory != nil {
		node.Memory.Time = now
	}
	if interfaces, err := c.cfg.Machine.Network(0); c.check("network", err) {
		node.Network = network(interfaces, now)
	}
	if disk, _, err := c.cfg.Machine.Filesystem(c.cfg.Dir); c.check("filesystem of the node", err) {
		disk.Time = now
		node.Fs = withUsed(&disk)
	}
	if c.boot.IsZero() {
		boot, err := c.cfg.Machine.BootTime()
		c.check("start of the machine", err)
		c.boot = boot
	}
	node.StartTime = metav1.NewTime(c.boot)
	node.Runtime = c.disks(ctx, now)
	node.SystemContainers = c.systemContainers(ctx, before, node.StartTime)
	return node
}

// disks returns the stats of the filesystems on which the runtime stores images and writable
// layers.
func (c *Collector) disks(ctx context.Context, now metav1.Time) *statsapi.RuntimeStats {
	callCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	resp, err := c.cfg.Runtime.ImageFS(callCtx)
	if c.check("filesystem of images", err) {
		for i, list := range [][]*runtimeapi.FilesystemUsage{resp.GetImageFilesystems(), resp.GetContainerFilesystems()} {
			if len(list) > 0 {
				c.images[i] = disk{list[0].GetFsId().GetMountpoint(), number(list[0].GetUsedBytes()), number(list[0].GetInodesUsed())}
			} else if i > 0 {
				c.images[i] = c.images[0] // older runtimes do not report a separate container filesystem
			}
		}
	}
	var all [2]*statsapi.FsStats
	for i, d := range c.images {
		if d.path == "" {
			continue
		}
		space, _, err := c.cfg.Machine.Filesystem(d.path)
		if !c.check(d.path, err) {
			continue
		}
		space.Time, space.UsedBytes, space.InodesUsed = now, d.used, d.inodes
		all[i] = &space
	}
	if all[0] == nil && all[1] == nil {
		return nil
	}
	return &statsapi.RuntimeStats{ImageFs: all[0], ContainerFs: all[1]}
}

// updateLayers queries the runtime for the usage of writable layers. On failure it retains the
// previous values and their timestamps.
func (c *Collector) updateLayers(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	list, err := c.cfg.Runtime.ContainerStats(ctx)
	if !c.check("writable layers", err) {
		return
	}
	clear(c.layers)
	for _, s := range list {
		layer := s.GetWritableLayer()
		if layer.GetUsedBytes() == nil || layer.GetTimestamp() <= 0 {
			continue
		}
		c.layers[s.GetAttributes().GetId()] = statsapi.FsStats{
			Time: metav1.Unix(0, layer.GetTimestamp()), UsedBytes: number(layer.GetUsedBytes()), InodesUsed: number(layer.GetInodesUsed()),
		}
	}
}

// check reports whether err is nil. It counts errors and logs each distinct one once. what is the
// error metric's "part" label.
func (c *Collector) check(what string, err error) bool {
	before, failed := c.lastErrors[what]
	switch {
	case err == nil && failed:
		delete(c.lastErrors, what)
		c.cfg.Log.Info("stats collection recovered", "object", what)
	case err != nil:
		c.failed = true
		c.errors.WithLabelValues(what).Inc()
		if err.Error() != before {
			c.lastErrors[what] = err.Error()
			c.cfg.Log.Warn("cannot read stats; omitting them", "object", what, "err", err)
		}
	}
	return err == nil
}

// checkCgroup is like check but ignores a cgroup that does not exist.
func (c *Collector) checkCgroup(what string, err error) bool {
	if errors.Is(err, fs.ErrNotExist) {
		return false
	}
	return c.check(what, err)
}

// cpuStats converts a reading to CPUStats. UsageNanoCores is the rate since the previous
// collection; it is absent on the first one and after the cgroup was recreated.
func (c *Collector) cpuStats(group string, r *cgroupfs.Reading, before map[string]cpuReading) *statsapi.CPUStats {
	if !r.CPU.Known {
		return nil
	}
	now := cpuReading{r.Time, r.CPU.N}
	c.cpu[group] = now
	last, ok := before[group]
	if !ok {
		last = cpuReading{}
	}
	return &statsapi.CPUStats{
		Time: metav1.NewTime(r.Time), UsageCoreNanoSeconds: pointer(r.CPU), UsageNanoCores: rate(last, now), PSI: psi(r.CPUPressure),
	}
}

// rate returns the CPU usage between two readings in nanocores, or nil if it cannot be computed.
func rate(last, now cpuReading) *uint64 {
	took := now.at.Sub(last.at)
	if last.at.IsZero() || took <= 0 || now.nanos < last.nanos {
		return nil
	}
	r := uint64(float64(now.nanos-last.nanos) / took.Seconds())
	return &r
}

func memoryStats(r *cgroupfs.Reading) *statsapi.MemoryStats {
	if !r.Memory.Known && !r.RSS.Known {
		return nil
	}
	m := &statsapi.MemoryStats{
		Time: metav1.NewTime(r.Time), UsageBytes: pointer(r.Memory), WorkingSetBytes: pointer(r.WorkingSet), RSSBytes: pointer(r.RSS),
		PageFaults: pointer(r.PageFaults), MajorPageFaults: pointer(r.MajorPageFaults), PSI: psi(r.MemoryPressure),
	}
	if r.MemoryLimit.Known && r.WorkingSet.Known {
		left := r.MemoryLimit.N - min(r.WorkingSet.N, r.MemoryLimit.N)
		m.AvailableBytes = &left
	}
	return m
}

func swapStats(r *cgroupfs.Reading) *statsapi.SwapStats {
	if !r.Swap.Known {
		return nil
	}
	s := &statsapi.SwapStats{Time: metav1.NewTime(r.Time), SwapUsageBytes: pointer(r.Swap)}
	if r.SwapLimit.Known {
		left := r.SwapLimit.N - min(r.Swap.N, r.SwapLimit.N)
		s.SwapAvailableBytes = &left
	}
	return s
}

func ioStats(r *cgroupfs.Reading) *statsapi.IOStats {
	if !r.IOPressure.Known {
		return nil
	}
	return &statsapi.IOStats{Time: metav1.NewTime(r.Time), PSI: psi(r.IOPressure)}
}

// psi converts pressure stall information. Total is in microseconds, as the upstream kubelet
// reports it, although the API type documents nanoseconds.
func psi(p cgroupfs.Pressure) *statsapi.PSIStats {
	if !p.Known {
		return nil
	}
	data := func(w cgroupfs.PressureStats) statsapi.PSIData {
		return statsapi.PSIData{Total: w.Total, Avg10: w.Avg10, Avg60: w.Avg60, Avg300: w.Avg300}
	}
	return &statsapi.PSIStats{Some: data(p.Some), Full: data(p.Full)}
}

// pointer copies a value out of a reading, which is reused.
func pointer(v cgroupfs.Value) *uint64 {
	if !v.Known {
		return nil
	}
	n := v.N
	return &n
}

func number(v *runtimeapi.UInt64Value) *uint64 {
	if v == nil {
		return nil
	}
	n := v.GetValue()
	return &n
}

// network returns NetworkStats whose default interface is eth0, as upstream has it and as pods name
// theirs, or else the first one.
func network(interfaces []statsapi.InterfaceStats, at metav1.Time) *statsapi.NetworkStats {
	if len(interfaces) == 0 {
		return nil
	}
	n := &statsapi.NetworkStats{Time: at, Interfaces: interfaces, InterfaceStats: interfaces[0]}
	for _, i := range interfaces {
		if i.Name == "eth0" {
			n.InterfaceStats = i
		}
	}
	return n
}

// withUsed derives a filesystem's used bytes and inodes from its capacity and free space.
func withUsed(disk *statsapi.FsStats) *statsapi.FsStats {
	if disk.CapacityBytes != nil && disk.AvailableBytes != nil {
		used := *disk.CapacityBytes - min(*disk.AvailableBytes, *disk.CapacityBytes)
		disk.UsedBytes = &used
	}
	if disk.Inodes != nil && *disk.Inodes == 0 {
		disk.Inodes, disk.InodesFree = nil, nil // the filesystem allocates inodes dynamically
	}
	if disk.Inodes != nil && disk.InodesFree != nil {
		used := *disk.Inodes - min(*disk.InodesFree, *disk.Inodes)
		disk.InodesUsed = &used
	}
	return disk
}

// startTime converts t, mapping an unknown start time to the zero value.
func startTime(t time.Time) metav1.Time {
	if t.Unix() <= 0 {
		return metav1.Time{}
	}
	return metav1.NewTime(t)
}

// isHostNetwork reports whether a pod uses the host's network, whose stats belong to the node.
func isHostNetwork(pod *v1.Pod) bool { return pod.Spec.HostNetwork }
