package stats

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kube/resourcemetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/slowcall"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// collect builds one Collection.
func (c *Collector) collect(ctx context.Context) *Collection {
	// Start with empty maps. The previous collection's maps are used only for comparison.
	c.lastErrors = c.failures
	c.failures = map[failure]string{}
	lastCPU := c.cpu
	c.cpu = make(map[string]cpuReading, len(lastCPU))
	c.lastOOMs = c.ooms
	c.ooms = make(map[string]oomCount, len(c.ooms))

	pods := c.pods()
	node := c.node(ctx, lastCPU)
	s := &statsapi.Summary{Node: node, Pods: make([]statsapi.PodStats, 0, len(pods))}
	collection := &Collection{
		Summary:  s,
		Volumes:  make([][]podvolumes.Measurement, 0, len(pods)),
		pods:     make([]podState, 0, len(pods)),
		host:     c.host,
		layers:   c.runtimeDisks[containerDisk].path,
		activity: make(map[string]resourcemetrics.Activity, len(pods)),
	}
	c.updateLayers(ctx, pods, s.Node.Runtime)
	c.updateContainers(ctx, pods)

	waitUntil := time.Now().Add(c.cfg.Timeout)
	for _, pod := range pods {
		state := podState{pod: pod, status: c.status(pod), group: c.cfg.PodGroups.Group(pod), virtual: map[string]*cgroupfs.Reading{}}
		collection.oomKilled = append(collection.oomKilled, c.oomKilled(&state)...)
		if pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed {
			continue // its volumes are unmounted, and other pods may be writing to its claims
		}

		p, pids := c.pod(lastCPU, &state)
		if state.status.ReadySandbox() != nil {
			state.network = c.podNetwork(ctx, &state, pids, time.Until(waitUntil))
			p.Network = state.network.stats()
			collection.activity[string(pod.UID)] = c.activity(&state, pids)
		}
		measured := c.addStorage(ctx, &p, &state, &s.Node)
		collection.Volumes = append(collection.Volumes, measured)
		s.Pods = append(s.Pods, p)
		collection.pods = append(collection.pods, state)
	}
	collection.Failed = c.usageIncomplete()
	return collection
}

// pods returns the desired pods, and the removed ones that still run. Series identify a pod by its name, so
// a removed pod gives way once its successor runs.
func (c *Collector) pods() []*v1.Pod {
	pods := c.cfg.Pods()
	if c.cfg.Removed == nil {
		return pods
	}
	for _, removed := range c.cfg.Removed() {
		if !c.status(removed).Running() {
			continue
		}
		i := slices.IndexFunc(pods, func(p *v1.Pod) bool { return p.Namespace == removed.Namespace && p.Name == removed.Name })
		switch {
		case i < 0:
			pods = append(slices.Clip(pods), removed)
		case !c.status(pods[i]).Running():
			pods = slices.Clone(pods)
			pods[i] = removed
		}
	}
	return pods
}

// status returns the last known status of a pod.
func (c *Collector) status(pod *v1.Pod) *observed.Status {
	status, _ := c.cfg.Statuses.Get(pod.UID) // the PLEG reports a failed inspection
	return status
}

// node reads the node's stats.
func (c *Collector) node(ctx context.Context, lastCPU map[string]cpuReading) statsapi.NodeStats {
	now := metav1.Now()
	node := statsapi.NodeStats{NodeName: c.cfg.Node}
	free, err := c.cfg.Machine.Free()
	if c.check(partMachine, "", err) {
		node.Memory = free.Memory
		node.Rlimit = free.Rlimit
		node.Swap = free.Swap
		if node.Rlimit != nil {
			node.Rlimit.Time = now
		}
		if node.Swap != nil {
			node.Swap.Time = now
		}
	}

	if err := c.cfg.Groups.Read("/", &c.reading); c.check(partMachineCgroup, "", err) {
		r := &c.reading
		node.CPU = c.cpuStats("/", r, lastCPU)
		if memory := memoryStats(r); memory != nil {
			// The byte counts come from the host, because eviction acts on them. The root cgroup adds
			// only page faults and pressure.
			if host := node.Memory; host != nil {
				memory.AvailableBytes = host.AvailableBytes
				memory.WorkingSetBytes = host.WorkingSetBytes
				memory.UsageBytes = host.UsageBytes
				memory.RSSBytes = host.RSSBytes
			}
			node.Memory = memory
		}
		node.IO = ioStats(r)
	}
	if node.Memory != nil {
		node.Memory.Time = now
	}

	c.host = c.hostNetwork()
	node.Network = c.host.stats()
	if disk, _, err := c.cfg.Machine.Filesystem(c.cfg.Dir); c.check("filesystem of the node", "", err) {
		disk.Time = now
		node.Fs = &disk
	}

	if c.boot.IsZero() {
		boot, err := c.cfg.Machine.BootTime()
		c.check("start of the machine", "", err)
		c.boot = boot
	}
	node.StartTime = metav1.NewTime(c.boot)
	node.Runtime = c.disks(ctx, now)
	node.SystemContainers = c.systemContainers(ctx, lastCPU, node.StartTime)
	return node
}

// disks returns the stats of the filesystems on which the runtime stores images and writable
// layers.
func (c *Collector) disks(ctx context.Context, now metav1.Time) *statsapi.RuntimeStats {
	resp, err := slowcall.Do(ctx, c.calls, "image filesystem", c.cfg.Timeout, c.cfg.Runtime.ImageFS)
	if c.check("filesystem of images", "", err) {
		for i, list := range [][]*runtimeapi.FilesystemUsage{resp.GetImageFilesystems(), resp.GetContainerFilesystems()} {
			if len(list) > 0 {
				c.runtimeDisks[i] = disk{
					path:   list[0].GetFsId().GetMountpoint(),
					used:   number(list[0].GetUsedBytes()),
					inodes: number(list[0].GetInodesUsed()),
				}
			} else if i == containerDisk {
				c.runtimeDisks[i] = c.runtimeDisks[imageDisk] // older runtimes do not report a separate container filesystem
			}
		}
	}

	var all [2]*statsapi.FsStats
	for i, d := range c.runtimeDisks {
		if d.path == "" {
			continue
		}
		if i == containerDisk && d == c.runtimeDisks[imageDisk] {
			all[i] = all[imageDisk]
			continue
		}
		space, _, err := c.cfg.Machine.Filesystem(d.path)
		if !c.check("filesystem of the runtime", d.path, err) {
			continue
		}
		space.Time = now
		space.UsedBytes = d.used
		space.InodesUsed = d.inodes
		all[i] = &space
	}
	if all[imageDisk] == nil && all[containerDisk] == nil {
		return nil
	}
	return &statsapi.RuntimeStats{ImageFs: all[imageDisk], ContainerFs: all[containerDisk]}
}

// cpuStats converts a reading to CPUStats. UsageNanoCores is the rate since the previous
// collection; it is absent on the first one and after the cgroup was recreated.
func (c *Collector) cpuStats(group string, r *cgroupfs.Reading, lastCPU map[string]cpuReading) *statsapi.CPUStats {
	if !r.CPU.Known {
		return nil
	}
	now := cpuReading{r.Time, r.CPU.N}
	c.cpu[group] = now
	last := lastCPU[group]
	return &statsapi.CPUStats{
		Time: metav1.NewTime(r.Time), UsageCoreNanoSeconds: pointer(r.CPU), UsageNanoCores: rate(last, now), PSI: psi(r.CPUPressure),
	}
}

// rate returns the CPU usage between two readings in nanocores, or nil if it cannot be computed.
func rate(last, now cpuReading) *uint64 {
	took := now.at.Sub(last.at)
	hasInterval := !last.at.IsZero() && took > 0
	counterReset := now.nanos < last.nanos
	if !hasInterval || counterReset {
		return nil
	}
	r := uint64(float64(now.nanos-last.nanos) / took.Seconds())
	return &r
}

func memoryStats(r *cgroupfs.Reading) *statsapi.MemoryStats {
	anyKnown := r.Memory.Known || r.WorkingSet.Known || r.RSS.Known
	if !anyKnown {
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

// startTime converts t, mapping an unknown start time to the zero value.
func startTime(t time.Time) metav1.Time {
	if t.Unix() <= 0 {
		return metav1.Time{}
	}
	return metav1.NewTime(t)
}
