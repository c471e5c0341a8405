package stats

import (
	"cmp"
	"context"
	"path"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

// processes inspects the host's processes. PID 0 means the current process.
type processes interface {
	// Process returns the resource usage of one process.
	Process(process int) (statsapi.ContainerStats, error)
	// Cgroup returns the cgroup v2 path of a process, or "".
	Cgroup(process int) string
	// Listener returns the PID that listens on a Unix socket, or 0 if it is not visible.
	Listener(ctx context.Context, path string) (process int, err error)
}

// process identifies a process. The start time guards against PID reuse.
type process struct {
	id      int // 0 if none was found
	started metav1.Time
}

// SystemCgroups holds the cgroup paths of the Summary's system containers. Each is optional.
type SystemCgroups struct{ Kubelet, Runtime, Misc string }

// systemContainers returns the stats of the kubelet, the runtime, the host's other processes, and
// all pods together.
//
// Without a configured cgroup, the kubelet and the runtime are measured as processes, because on
// most hosts they share a cgroup with other processes, whose usage would be attributed to them.
func (c *Collector) systemContainers(ctx context.Context, lastCPU map[string]cpuReading, boot metav1.Time) []statsapi.ContainerStats {
	var all []statsapi.ContainerStats
	// addCgroup adds the cgroup that was last read into c.reading.
	addCgroup := func(name, group string, start metav1.Time) {
		all = append(all, statsapi.ContainerStats{
			Name: name, StartTime: start,
			CPU: c.cpuStats(group, &c.reading, lastCPU), Memory: memoryStats(&c.reading), IO: ioStats(&c.reading), Swap: swapStats(&c.reading),
		})
	}
	// add adds a system container from its cgroup if one is configured. Otherwise add uses s, the stats
	// of the process pid, provided that the process was found.
	add := func(name, group string, pid int, s statsapi.ContainerStats, found bool) {
		if group == "" {
			if found {
				all = append(all, c.completeProcess(name, pid, s, lastCPU))
			}
			return
		}
		absolute := path.Join("/", group)
		err := c.cfg.Groups.Read(absolute, &c.reading)
		if c.check("cgroup of "+name, group, err) {
			addCgroup(name, absolute, cmp.Or(s.StartTime, boot))
		}
	}

	own, err := c.cfg.Machine.Process(0)
	ownFound := c.check("own process", "", err)
	add(statsapi.SystemContainerKubelet, c.cfg.System.Kubelet, 0, own, ownFound)
	runtime, found := c.runtimeProcess(ctx)
	add(statsapi.SystemContainerRuntime, c.cfg.System.Runtime, c.runtime.id, runtime, found)
	add(statsapi.SystemContainerMisc, c.cfg.System.Misc, 0, statsapi.ContainerStats{}, false)

	// The cgroup of all pods is created with the first pod.
	pods := c.cfg.PodGroups.AllPods()
	err = c.cfg.Groups.Read(pods, &c.reading)
	if c.checkCgroup("cgroup of all pods", "", err) {
		addCgroup(statsapi.SystemContainerPods, pods, boot)
	}
	return all
}

// completeProcess adds the name, CPU rate and pressure to the stats of a process.
func (c *Collector) completeProcess(name string, process int, s statsapi.ContainerStats, lastCPU map[string]cpuReading) statsapi.ContainerStats {
	now := cpuReading{s.CPU.Time.Time, *s.CPU.UsageCoreNanoSeconds}
	c.cpu[name] = now // cannot collide with a cgroup path, which contains a slash
	s.Name = name
	s.CPU.UsageNanoCores = rate(lastCPU[name], now)

	// The kernel reports pressure only per cgroup.
	group := c.cfg.Machine.Cgroup(process)
	if group == "" {
		return s
	}
	if err := c.cfg.Groups.Read(group, &c.reading); err == nil {
		s.CPU.PSI = psi(c.reading.CPUPressure)
		s.Memory.PSI = psi(c.reading.MemoryPressure)
		s.IO = ioStats(&c.reading)
	}
	return s
}

// runtimeProcess returns the stats of the process that listens on the runtime's socket. The PID is
// cached until that process exits.
func (c *Collector) runtimeProcess(ctx context.Context) (statsapi.ContainerStats, bool) {
	if c.cfg.RuntimeSocket == "" {
		return statsapi.ContainerStats{}, false
	}
	if c.runtime.id > 0 {
		s, err := c.cfg.Machine.Process(c.runtime.id)
		if err == nil && s.StartTime.Equal(&c.runtime.started) {
			return s, true
		}
		c.runtime = process{}
	}

	ctx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()
	id, err := c.cfg.Machine.Listener(ctx, c.cfg.RuntimeSocket)
	var s statsapi.ContainerStats
	if err == nil && id > 0 {
		s, err = c.cfg.Machine.Process(id)
	}
	if !c.check("process of the runtime", "", err) || id == 0 {
		return statsapi.ContainerStats{}, false
	}
	c.runtime = process{id, s.StartTime}
	return s, true
}
