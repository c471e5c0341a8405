package stats

import (
	"errors"
	"io/fs"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/cadvisormetrics"
	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// details provides the host information for cAdvisor metrics.
type details interface {
	Machine() (v1.ResourceList, v1.NodeSystemInfo, error)
	Interfaces(process int) ([]cadvisormetrics.Interface, error)
	Files(process int) (cadvisormetrics.Files, error)
}

// devices describes the host's block devices.
type devices interface {
	// Device returns the name of the device with the given numbers, or "".
	Device(major, minor uint32) string
	// DeviceStats returns the I/O counters of a device. ok is false if there is no such device.
	DeviceStats(name string) (work cadvisormetrics.Device, ok bool, err error)
}

// target is a cgroup to read cAdvisor metrics from.
type target struct {
	group   cadvisormetrics.Group // the fields known before reading the cgroup
	network networkOwner          // which network namespace to report
	disks   []diskUse
}

type networkOwner int

// The network namespaces that a target can report.
const (
	noNetwork    networkOwner = iota
	hostNetwork               // the host's
	groupNetwork              // that of any process in the cgroup
)

// diskUse is a cgroup's usage of one filesystem.
type diskUse struct {
	path string // any path on the filesystem; empty if unknown
	of   *statsapi.FsStats
}

// nodeTargets returns the targets for the root cgroup and for all pods together.
func (c *Collector) nodeTargets(node *statsapi.NodeStats) []target {
	machine := target{group: cadvisormetrics.Group{ID: "/", Start: node.StartTime.Time}, network: hostNetwork}
	if node.Fs != nil {
		machine.disks = append(machine.disks, diskUse{c.cfg.Dir, node.Fs})
	}
	return []target{machine, {group: cadvisormetrics.Group{ID: c.cfg.PodGroups.AllPods(), Start: node.StartTime.Time}}}
}

// podTargets returns the targets for a pod, its sandbox and its running containers. layers is a
// path on the filesystem of their writable layers.
func (c *Collector) podTargets(of source, summary *statsapi.PodStats, layers string) []target {
	pod, status := of.pod, of.status
	group := c.cfg.PodGroups.Group(pod)
	all := []target{{group: cadvisormetrics.Group{ID: group, Namespace: pod.Namespace, Pod: pod.Name, Start: summary.StartTime.Time}}}
	if sandbox := status.ReadySandbox(); sandbox != nil {
		t := target{group: all[0].group}
		t.group.ID, t.group.Name, t.group.Start = c.cfg.PodGroups.Container(group, sandbox.GetId()), sandbox.GetId(), time.Unix(0, sandbox.GetCreatedAt())
		if !isHostNetwork(pod) {
			t.network = groupNetwork
		}
		all = append(all, t)
	}
	for i := range summary.Containers {
		volumeGauges := &summary.Containers[i]
		s := status.Container(volumeGauges.Name)
		t := target{group: all[0].group}
		t.group.ID, t.group.Name = c.cfg.PodGroups.Container(group, s.ID), s.ID
		t.group.Container, t.group.Image, t.group.Start = s.Name, s.Image, s.StartedAt
		if volumeGauges.Rootfs != nil {
			t.disks = []diskUse{{layers, &statsapi.FsStats{UsedBytes: volumeGauges.Rootfs.UsedBytes}}}
		}
		all = append(all, t)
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
func (c *Collector) groups(last *Collection) []cadvisormetrics.Group {
	targets := c.nodeTargets(&last.Summary.Node)
	for i := range last.pods {
		targets = append(targets, c.podTargets(last.pods[i], &last.Summary.Pods[i], last.layers)...)
	}
	all := make([]cadvisormetrics.Group, 0, len(targets))
	names := map[uint64]string{} // caches device names
	for i := range targets {
		t := &targets[i]
		g := t.group
		err := c.cfg.Groups.Read(g.ID, &g.Reading)
		if err != nil {
			c.countCadvisorError(err)
			continue
		}
		c.countCadvisorError(c.cfg.Groups.ReadDetails(g.ID, &g.Details))
		processes, err := c.cfg.Groups.Processes(g.ID)
		if err == nil && g.Name != "" { // the list does not cover child cgroups, so it is reported only for containers and sandboxes
			g.Processes = cgroupfs.Value{N: uint64(len(processes)), Known: true}
			g.Files = c.files(processes)
		}
		for _, io := range g.Details.Devices {
			// For the root cgroup, the devices' own counters (added below) are more detailed.
			if name := c.device(names, io.Major, io.Minor); name != "" && t.network != hostNetwork {
				g.Devices = append(g.Devices, cadvisormetrics.Device{Name: name, IO: io})
			}
		}
		switch {
		case t.network == hostNetwork:
			g.Network, err = c.cfg.Machine.Interfaces(0)
			c.countCadvisorError(err)
		case t.network == groupNetwork && len(processes) > 0:
			g.Network, _ = c.cfg.Machine.Interfaces(processes[0]) // the process may have just exited
		}
		for _, d := range t.disks {
			name := c.deviceOf(names, d.path)
			if t.network == hostNetwork {
				work, ok, err := c.cfg.Machine.DeviceStats(name)
				c.countCadvisorError(err)
				if ok {
					g.Devices = append(g.Devices, work)
				}
			}
			g.Disks = append(g.Disks, cadvisormetrics.Disk{
				Device: name, Used: d.of.UsedBytes, Limit: d.of.CapacityBytes, InodesTotal: d.of.Inodes, InodesUnused: d.of.InodesFree,
			})
		}
		all = append(all, g)
	}
	return all
}

// files sums the open files of processes, skipping any that have exited. It returns nil if none can
// be read.
func (c *Collector) files(processes []int) *cadvisormetrics.Files {
	var all *cadvisormetrics.Files
	for _, p := range processes {
		files, err := c.cfg.Machine.Files(p)
		switch {
		case err != nil:
		case all == nil:
			all = &files
		default:
			all.Open, all.Sockets = all.Open+files.Open, all.Sockets+files.Sockets
		}
	}
	return all
}

// countCadvisorError counts a read error, unless the cgroup or process is merely gone.
func (c *Collector) countCadvisorError(err error) {
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.errors.WithLabelValues("cadvisor").Inc()
	}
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
