package stats

import (
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// details provides the host information for cAdvisor metrics.
type details interface {
	Machine() (v1.ResourceList, v1.NodeSystemInfo, error)
	Files(process int) (cadvisormetrics.Files, error)
}

// devices describes the host's block devices.
type devices interface {
	// Device returns the name of the device with the given numbers, or "".
	Device(major, minor uint32) string
	// DeviceStats returns the I/O counters of a device. ok is false if there is no such device.
	DeviceStats(name string) (counters cadvisormetrics.Device, ok bool, err error)
}

// target is a cgroup to read cAdvisor metrics from.
type target struct {
	group cadvisormetrics.Group // the fields known before reading the cgroup
	disks []diskUse
	// virtual is set for a container that has no processes on the host, as with gVisor or Kata. group
	// then has the runtime's stats, and no cgroup is read.
	virtual bool
}

// diskUse is a cgroup's usage of one filesystem.
type diskUse struct {
	path  string // any path on the filesystem; empty if unknown
	usage *statsapi.FsStats
}

// nodeTargets returns the targets for the root cgroup, the system containers and the QoS classes in
// use.
func (c *Collector) nodeTargets(last *Collection) []target {
	node := &last.Summary.Node
	boot := node.StartTime.Time
	all := []target{{group: cadvisormetrics.Group{ID: "/", Created: boot, Start: boot, Network: last.host.interfaces}}}
	if node.Fs != nil {
		all[0].disks = []diskUse{{c.cfg.Dir, node.Fs}}
	}

	groups := []string{c.cfg.PodGroups.AllPods(), c.cfg.System.Kubelet, c.cfg.System.Runtime, c.cfg.System.Misc}
	for i := range last.pods {
		groups = append(groups, path.Dir(last.pods[i].group))
	}
	for _, group := range groups {
		id := path.Join("/", group)
		if !slices.ContainsFunc(all, func(t target) bool { return t.group.ID == id }) {
			all = append(all, target{group: cadvisormetrics.Group{ID: id, Created: boot, Start: boot}})
		}
	}
	return all
}

// podTargets returns the targets for a pod, its sandbox and its running containers. layers is a
// path on the filesystem of their writable layers.
func (c *Collector) podTargets(state *podState, summary *statsapi.PodStats, layers string, sandboxImages map[string]string) []target {
	pod := cadvisormetrics.Group{ID: state.group, Namespace: state.pod.Namespace, Pod: state.pod.Name, Created: summary.StartTime.Time, Start: summary.StartTime.Time}
	all := []target{{group: pod}}
	if sandbox := state.status.ReadySandbox(); sandbox != nil {
		g := pod
		created := time.Unix(0, sandbox.GetCreatedAt())
		g.ID = c.cfg.PodGroups.Container(state.group, sandbox.GetId())
		g.Name = sandbox.GetId()
		g.Image = sandboxImages[sandbox.GetId()]
		g.Created = created
		g.Start = created
		g.Network = state.network.interfaces
		all = append(all, target{group: g})
	}

	for i := range summary.Containers {
		container := &summary.Containers[i]
		s := state.status.Container(container.Name)
		t := target{group: c.containerGroup(state, s)}
		t.group.Created = s.CreatedAt
		t.group.Start = s.StartedAt
		if r := state.virtual[s.ID]; r != nil {
			t.group.Reading = *r
			t.virtual = true
		}
		if container.Rootfs != nil {
			t.disks = []diskUse{{layers, &statsapi.FsStats{UsedBytes: container.Rootfs.UsedBytes}}}
		}
		all = append(all, t)
	}
	return all
}

// containerGroup returns a Group with a container's labels.
func (c *Collector) containerGroup(state *podState, s *observed.ContainerStatus) cadvisormetrics.Group {
	return cadvisormetrics.Group{
		ID: c.cfg.PodGroups.Container(state.group, s.ID), Name: s.ID, Image: s.Image, Container: s.Name, Namespace: state.pod.Namespace, Pod: state.pod.Name,
	}
}

// oomKilled returns a Group with only an OOM count for each container of a pod that the OOM killer
// ended. The kernel's counter is removed with the cgroup before any scrape sees it rise, so the
// series is continued for as long as the runtime retains the container.
func (c *Collector) oomKilled(state *podState) (all []cadvisormetrics.Group) {
	for i := range state.status.Containers {
		if s := &state.status.Containers[i]; s.State == observed.Exited && s.Reason == "OOMKilled" {
			g := c.containerGroup(state, s)
			g.Details.OOMKills = cgroupfs.Value{N: 1, Known: true}
			all = append(all, g)
		}
	}
	return all
}

// machine returns the host's capacity and IDs, or nil if they cannot be read.
func (c *Collector) machine() *cadvisormetrics.Machine {
	capacity, info, err := c.cfg.Machine.Machine()
	if err != nil {
		return nil // the node status updater reports this error
	}
	m := &cadvisormetrics.Machine{
		Cores: capacity.Cpu().Value(), MemoryBytes: capacity.Memory().Value(), MachineID: info.MachineID, SystemUUID: info.SystemUUID, BootID: info.BootID,
	}
	if info.Swap != nil && info.Swap.Capacity != nil {
		m.SwapBytes = *info.Swap.Capacity
	}
	return m
}

// groups reads the cgroups of a collection that still exist. It may run concurrently with Run.
func (c *Collector) groups(last *Collection, machine *cadvisormetrics.Machine, sandboxImages map[string]string) []cadvisormetrics.Group {
	targets := c.nodeTargets(last)
	for i := range last.pods {
		targets = append(targets, c.podTargets(&last.pods[i], &last.Summary.Pods[i], last.layers, sandboxImages)...)
	}

	all := make([]cadvisormetrics.Group, 0, len(targets)+len(last.oomKilled))
	names := map[uint64]string{} // caches device names
	for i := range targets {
		t := &targets[i]
		g := &t.group
		if !t.virtual {
			found := c.readGroup(g, names)
			if !found && len(g.Network) == 0 { // a sandbox need not have a cgroup
				continue
			}
		}

		for _, d := range t.disks {
			g.Disks = append(g.Disks, cadvisormetrics.Disk{
				Device: c.deviceOf(names, d.path), Used: d.usage.UsedBytes, Limit: d.usage.CapacityBytes, InodesTotal: d.usage.Inodes, InodesUnused: d.usage.InodesFree,
			})
		}
		if g.ID == "/" {
			c.completeRoot(g, machine, last.Summary.Node.Swap)
		}
		all = append(all, *g)
	}
	return append(all, last.oomKilled...)
}

// readGroup fills in g from its cgroup, and reports whether that could be read.
func (c *Collector) readGroup(g *cadvisormetrics.Group, names map[uint64]string) bool {
	if err := c.cfg.Groups.Read(g.ID, &g.Reading); err != nil {
		c.countCadvisorError(err)
		return false
	}
	err := c.cfg.Groups.ReadDetails(g.ID, &g.Details)
	c.countCadvisorError(err)

	if g.Name != "" { // a container or sandbox
		if processes, err := c.cfg.Groups.Processes(g.ID); err == nil {
			g.Processes = cgroupfs.Value{N: uint64(len(processes)), Known: true}
			g.Files = c.files(processes)
		}
	}
	for _, io := range g.Details.Devices {
		if name := c.device(names, io.Major, io.Minor); name != "" {
			g.Devices = append(g.Devices, cadvisormetrics.Device{Name: name, IO: io})
		}
	}
	return true
}

// completeRoot gives the root cgroup the values for which it has no files, as cAdvisor does: the host's capacity
// and swap usage, and the number of the processes that are in no other cgroup. It also replaces the cgroup's I/O
// counters with those of the disks, which are more detailed.
func (c *Collector) completeRoot(g *cadvisormetrics.Group, machine *cadvisormetrics.Machine, swap *statsapi.SwapStats) {
	if !g.Reading.Swap.Known && swap != nil && swap.SwapUsageBytes != nil {
		g.Reading.Swap = cgroupfs.Value{N: *swap.SwapUsageBytes, Known: true}
	}
	if processes, err := c.cfg.Groups.Processes(g.ID); err == nil {
		g.Processes = cgroupfs.Value{N: uint64(len(processes)), Known: true}
	}
	if !g.Reading.Tasks.Known {
		g.Reading.Tasks = g.Processes
	}

	if machine != nil {
		g.Reading.MemoryLimit = cgroupfs.Value{N: uint64(machine.MemoryBytes), Known: true}
		g.Reading.SwapLimit = cgroupfs.Value{N: uint64(machine.SwapBytes), Known: true}
	}
	g.Devices = nil
	for _, d := range g.Disks {
		counters, ok, err := c.cfg.Machine.DeviceStats(d.Device)
		c.countCadvisorError(err)
		if ok {
			g.Devices = append(g.Devices, counters)
		}
	}
}

// files sums the open files of processes, skipping any that have exited. It returns nil if none can
// be read.
func (c *Collector) files(processes []int) *cadvisormetrics.Files {
	var all *cadvisormetrics.Files
	for _, p := range processes {
		files, err := c.cfg.Machine.Files(p)
		switch {
		case err != nil: // the process may have exited
		case all == nil:
			all = &files
		default:
			all.Open += files.Open
			all.Sockets += files.Sockets
		}
	}
	return all
}

// device returns the name of a block device, caching it in names.
func (c *Collector) device(names map[uint64]string, major, minor uint32) string {
	number := unix.Mkdev(major, minor)
	name, ok := names[number]
	if !ok {
		name = c.cfg.Machine.Device(major, minor)
		names[number] = name
	}
	return name
}

// deviceOf returns the name of the block device that holds file.
func (c *Collector) deviceOf(names map[uint64]string, file string) string {
	if file == "" {
		return ""
	}
	_, number, err := c.cfg.Machine.Filesystem(file)
	if err != nil {
		return ""
	}
	return c.device(names, unix.Major(number), unix.Minor(number))
}
