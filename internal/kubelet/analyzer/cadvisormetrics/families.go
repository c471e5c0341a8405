package cadvisormetrics

import (
	"cmp"
	"strconv"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
)

// family is one metric family.
type family struct {
	name, kind, help string
	noTimestamp      bool // samples are constant and have no timestamp
	write            func(*writer, *Group)
}

// Divisors that convert a raw value to the unit of its metric: bytes or seconds.
const (
	bytesUnit    = 1
	nanoseconds  = 1e9
	microseconds = 1e6
)

// families are all per-cgroup metrics, sorted by name.
var families = []family{
	counter("container_blkio_device_usage_total", "Bytes read from and written to the device", func(w *writer, g *Group) {
		for i := range g.Devices {
			d := &g.Devices[i]
			major := strconv.FormatUint(uint64(d.IO.Major), 10)
			minor := strconv.FormatUint(uint64(d.IO.Minor), 10)
			w.value(float64(d.IO.ReadBytes), "device", d.Name, "major", major, "minor", minor, "operation", "Read")
			w.value(float64(d.IO.WriteBytes), "device", d.Name, "major", major, "minor", minor, "operation", "Write")
		}
	}),
	counter("container_cpu_cfs_periods_total", "Elapsed CPU quota periods", func(w *writer, g *Group) {
		w.quota(g, g.Details.Periods, 1)
	}),
	counter("container_cpu_cfs_throttled_periods_total", "CPU quota periods in which the container was throttled", func(w *writer, g *Group) {
		w.quota(g, g.Details.ThrottledPeriods, 1)
	}),
	counter("container_cpu_cfs_throttled_seconds_total", "Time throttled by the CPU quota, in seconds", func(w *writer, g *Group) {
		w.quota(g, g.Details.ThrottledTime, nanoseconds)
	}),
	counter("container_cpu_system_seconds_total", "System CPU time consumed, in core-seconds", func(w *writer, g *Group) {
		w.known(g.Details.SystemCPU, nanoseconds)
	}),
	counter("container_cpu_usage_seconds_total", "CPU time consumed, in core-seconds", func(w *writer, g *Group) {
		w.known(g.Reading.CPU, nanoseconds, "cpu", "total")
	}),
	counter("container_cpu_user_seconds_total", "User CPU time consumed, in core-seconds", func(w *writer, g *Group) {
		w.known(g.Details.UserCPU, nanoseconds)
	}),
	fixed("container_creation_time_seconds", "Creation time in seconds since the Unix epoch", func(w *writer, g *Group) { w.time(g.Created) }),
	gauge("container_file_descriptors", "Open file descriptors", func(w *writer, g *Group) {
		if g.Files != nil {
			w.value(float64(g.Files.Open))
		}
	}),
	gauge("container_fs_inodes_free", "Free inodes on the filesystem", func(w *writer, g *Group) {
		for i := range g.Disks {
			w.pointer(g.Disks[i].InodesUnused, "device", g.Disks[i].Device)
		}
	}),
	gauge("container_fs_inodes_total", "Total inodes on the filesystem", func(w *writer, g *Group) {
		for i := range g.Disks {
			w.pointer(g.Disks[i].InodesTotal, "device", g.Disks[i].Device)
		}
	}),
	gauge("container_fs_io_current", "I/O requests in flight", queueValue(func(q *Queue) float64 { return float64(q.Current) })),
	counter("container_fs_io_time_seconds_total", "Time spent on I/O, in seconds", queueValue(func(q *Queue) float64 { return q.Busy.Seconds() })),
	counter("container_fs_io_time_weighted_seconds_total", "Time spent on I/O weighted by the requests in flight, in seconds", queueValue(func(q *Queue) float64 { return q.Weighted.Seconds() })),
	gauge("container_fs_limit_bytes", "Capacity of the filesystem in bytes", func(w *writer, g *Group) {
		for i := range g.Disks {
			w.pointer(g.Disks[i].Limit, "device", g.Disks[i].Device)
		}
	}),
	counter("container_fs_read_seconds_total", "Time spent reading, in seconds", queueValue(func(q *Queue) float64 { return q.ReadTime.Seconds() })),
	counter("container_fs_reads_bytes_total", "Bytes read from the device", deviceValue(func(d *cgroupfs.DeviceIO) uint64 { return d.ReadBytes })),
	counter("container_fs_reads_merged_total", "Merged reads", queueValue(func(q *Queue) float64 { return float64(q.ReadsMerged) })),
	counter("container_fs_reads_total", "Reads from the device", deviceValue(func(d *cgroupfs.DeviceIO) uint64 { return d.Reads })),
	counter("container_fs_sector_reads_total", "512-byte sectors read", sectors(func(d *cgroupfs.DeviceIO) uint64 { return d.ReadBytes })),
	counter("container_fs_sector_writes_total", "512-byte sectors written", sectors(func(d *cgroupfs.DeviceIO) uint64 { return d.WriteBytes })),
	gauge("container_fs_usage_bytes", "Bytes used on the filesystem", func(w *writer, g *Group) {
		for i := range g.Disks {
			w.pointer(g.Disks[i].Used, "device", g.Disks[i].Device)
		}
	}),
	counter("container_fs_write_seconds_total", "Time spent writing, in seconds", queueValue(func(q *Queue) float64 { return q.WriteTime.Seconds() })),
	counter("container_fs_writes_bytes_total", "Bytes written to the device", deviceValue(func(d *cgroupfs.DeviceIO) uint64 { return d.WriteBytes })),
	counter("container_fs_writes_merged_total", "Merged writes", queueValue(func(q *Queue) float64 { return float64(q.WritesMerged) })),
	counter("container_fs_writes_total", "Writes to the device", deviceValue(func(d *cgroupfs.DeviceIO) uint64 { return d.Writes })),
	gauge("container_last_seen", "Time of the last sample, in seconds since the Unix epoch", func(w *writer, g *Group) { w.time(g.Reading.Time) }),
	gauge("container_memory_cache", "Page cache memory in bytes", func(w *writer, g *Group) { w.known(g.Details.Cache, bytesUnit) }),
	counter("container_memory_events_high_total", "Number of times the container was throttled at memory.high", func(w *writer, g *Group) { w.known(g.Details.HighHits, 1) }),
	counter("container_memory_events_max_total", "Number of times memory usage reached the limit", func(w *writer, g *Group) { w.known(g.Details.LimitHits, 1) }),
	counter("container_memory_failcnt", "Number of times memory usage reached the limit", func(w *writer, g *Group) { w.known(g.Details.LimitHits, 1) }),
	counter("container_memory_failures_total", "Page faults", func(w *writer, g *Group) {
		for _, scope := range [...]string{"container", "hierarchy"} { // equal, as in cAdvisor
			w.known(g.Reading.PageFaults, 1, "failure_type", "pgfault", "scope", scope)
			w.known(g.Reading.MajorPageFaults, 1, "failure_type", "pgmajfault", "scope", scope)
		}
	}),
	gauge("container_memory_file_dirty_bytes", "Page cache waiting for writeback, in bytes", func(w *writer, g *Group) { w.known(g.Details.Dirty, bytesUnit) }),
	gauge("container_memory_file_writeback_bytes", "Page cache under writeback, in bytes", func(w *writer, g *Group) { w.known(g.Details.Writeback, bytesUnit) }),
	gauge("container_memory_kernel_usage", "Kernel memory charged to the cgroup, in bytes", func(w *writer, g *Group) { w.known(g.Details.Kernel, bytesUnit) }),
	gauge("container_memory_mapped_file", "Size of memory-mapped files in bytes", func(w *writer, g *Group) { w.known(g.Details.Mapped, bytesUnit) }),
	gauge("container_memory_max_usage_bytes", "Peak memory usage in bytes", func(w *writer, g *Group) { w.known(g.Details.MaxMemory, bytesUnit) }),
	counter("container_memory_pgscan_total", "Pages scanned by reclaim", func(w *writer, g *Group) { w.known(g.Details.Scanned, 1) }),
	counter("container_memory_pgsteal_total", "Pages freed by reclaim", func(w *writer, g *Group) { w.known(g.Details.Reclaimed, 1) }),
	gauge("container_memory_rss", "Anonymous memory in bytes", func(w *writer, g *Group) { w.known(g.Reading.RSS, bytesUnit) }),
	gauge("container_memory_swap", "Swap usage in bytes", func(w *writer, g *Group) { w.known(g.Reading.Swap, bytesUnit) }),
	gauge("container_memory_total_active_file_bytes", "Active page cache in bytes", func(w *writer, g *Group) { w.known(g.Details.ActiveFile, bytesUnit) }),
	gauge("container_memory_total_inactive_file_bytes", "Inactive page cache in bytes", func(w *writer, g *Group) { w.known(g.Details.InactiveFile, bytesUnit) }),
	gauge("container_memory_usage_bytes", "Memory usage in bytes, including the page cache", func(w *writer, g *Group) { w.known(g.Reading.Memory, bytesUnit) }),
	gauge("container_memory_working_set_bytes", "Working set in bytes", func(w *writer, g *Group) { w.known(g.Reading.WorkingSet, bytesUnit) }),
	counter("container_memory_workingset_refault_anon_total", "Anonymous pages that were needed again after reclaim", func(w *writer, g *Group) { w.known(g.Details.RefaultedAnon, 1) }),
	counter("container_memory_workingset_refault_file_total", "File pages that were needed again after reclaim", func(w *writer, g *Group) { w.known(g.Details.RefaultedFile, 1) }),
	counter("container_network_receive_bytes_total", "Bytes received", received(func(t *Traffic) *uint64 { return t.Bytes })),
	counter("container_network_receive_errors_total", "Errors while receiving", received(func(t *Traffic) *uint64 { return t.Errors })),
	counter("container_network_receive_packets_dropped_total", "Packets dropped while receiving", received(func(t *Traffic) *uint64 { return t.Dropped })),
	counter("container_network_receive_packets_total", "Packets received", received(func(t *Traffic) *uint64 { return t.Packets })),
	counter("container_network_transmit_bytes_total", "Bytes sent", sent(func(t *Traffic) *uint64 { return t.Bytes })),
	counter("container_network_transmit_errors_total", "Errors while sending", sent(func(t *Traffic) *uint64 { return t.Errors })),
	counter("container_network_transmit_packets_dropped_total", "Packets dropped while sending", sent(func(t *Traffic) *uint64 { return t.Dropped })),
	counter("container_network_transmit_packets_total", "Packets sent", sent(func(t *Traffic) *uint64 { return t.Packets })),
	counter("container_oom_events_total", "Processes killed by the OOM killer", func(w *writer, g *Group) { w.known(g.Details.OOMKills, 1) }),
	counter("container_pressure_cpu_stalled_seconds_total", "Time in which all tasks waited for CPU, in seconds", stalled(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.CPUPressure })),
	counter("container_pressure_cpu_waiting_seconds_total", "Time in which a task waited for CPU, in seconds", waiting(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.CPUPressure })),
	counter("container_pressure_io_stalled_seconds_total", "Time in which all tasks waited for I/O, in seconds", stalled(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.IOPressure })),
	counter("container_pressure_io_waiting_seconds_total", "Time in which a task waited for I/O, in seconds", waiting(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.IOPressure })),
	counter("container_pressure_memory_stalled_seconds_total", "Time in which all tasks waited for memory, in seconds", stalled(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.MemoryPressure })),
	counter("container_pressure_memory_waiting_seconds_total", "Time in which a task waited for memory, in seconds", waiting(func(r *cgroupfs.Reading) *cgroupfs.Pressure { return &r.MemoryPressure })),
	gauge("container_processes", "Processes", func(w *writer, g *Group) { w.known(g.Processes, 1) }),
	gauge("container_sockets", "Open sockets", func(w *writer, g *Group) {
		if g.Files != nil {
			w.value(float64(g.Files.Sockets))
		}
	}),
	fixed("container_spec_cpu_period", "CPU quota period in microseconds", func(w *writer, g *Group) { w.known(g.Details.Period, 1) }),
	fixed("container_spec_cpu_quota", "CPU quota per period, in microseconds", func(w *writer, g *Group) { w.known(g.Details.Quota, 1) }),
	fixed("container_spec_cpu_shares", "Relative CPU weight", func(w *writer, g *Group) { w.known(g.Details.Shares, 1) }),
	fixed("container_spec_memory_limit_bytes", "Memory limit in bytes; 0 means unlimited", func(w *writer, g *Group) {
		if g.Reading.Memory.Known {
			w.value(limit(g.Reading.MemoryLimit))
		}
	}),
	fixed("container_spec_memory_reservation_limit_bytes", "Memory reservation in bytes", func(w *writer, g *Group) {
		if g.Reading.Memory.Known {
			w.value(limit(g.Details.MemoryReservation))
		}
	}),
	fixed("container_spec_memory_swap_limit_bytes", "Swap limit in bytes, including memory with cgroup v1; 0 means unlimited", func(w *writer, g *Group) {
		if g.Reading.Swap.Known {
			w.value(limit(cmp.Or(g.Details.MemoryAndSwapLimit, g.Reading.SwapLimit)))
		}
	}),
	fixed("container_start_time_seconds", "Start time in seconds since the Unix epoch", func(w *writer, g *Group) { w.time(g.Start) }),
	gauge("container_threads", "Processes and threads", func(w *writer, g *Group) { w.known(g.Reading.Tasks, 1) }),
	gauge("container_threads_max", "Maximum number of processes and threads; 0 means unlimited", func(w *writer, g *Group) {
		if g.Reading.Tasks.Known {
			w.value(limit(g.Details.TaskLimit))
		}
	}),
	gauge("container_ulimits_soft", "Soft ulimit of the container's first process", func(w *writer, g *Group) {
		if g.Files != nil {
			w.pointer(g.Files.Limit, "ulimit", "max_open_files")
		}
	}),
}

func counter(name, help string, write func(*writer, *Group)) family {
	return family{name: name, kind: "counter", help: help, write: write}
}

func gauge(name, help string, write func(*writer, *Group)) family {
	return family{name: name, kind: "gauge", help: help, write: write}
}

// fixed returns a gauge without timestamps, for a configured rather than measured value.
func fixed(name, help string, write func(*writer, *Group)) family {
	return family{name: name, kind: "gauge", help: help, noTimestamp: true, write: write}
}

// quota writes v only for a group that has a CPU quota.
func (w *writer) quota(g *Group, v cgroupfs.Value, unit float64) {
	if g.Details.Quota.Known {
		w.known(v, unit)
	}
}

func deviceValue(get func(*cgroupfs.DeviceIO) uint64) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		for i := range g.Devices {
			w.value(float64(get(&g.Devices[i].IO)), "device", g.Devices[i].Name)
		}
	}
}

func queueValue(get func(*Queue) float64) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		for i := range g.Devices {
			if q := g.Devices[i].Queue; q != nil {
				w.value(get(q), "device", g.Devices[i].Name)
			}
		}
	}
}

// sectors writes a sector count. As in cAdvisor, only devices with queue stats have one.
func sectors(get func(*cgroupfs.DeviceIO) uint64) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		for i := range g.Devices {
			if d := &g.Devices[i]; d.Queue != nil {
				w.value(float64(get(&d.IO)/512), "device", d.Name)
			}
		}
	}
}

func received(get func(*Traffic) *uint64) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		for i := range g.Network {
			w.pointer(get(&g.Network[i].Received), "interface", g.Network[i].Name)
		}
	}
}

func sent(get func(*Traffic) *uint64) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		for i := range g.Network {
			w.pointer(get(&g.Network[i].Sent), "interface", g.Network[i].Name)
		}
	}
}

// stalled writes the time in which all tasks waited for a resource, which the kernel calls "full".
func stalled(get func(*cgroupfs.Reading) *cgroupfs.Pressure) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		if p := get(&g.Reading); p.Known {
			w.value(float64(p.Full.Total) / microseconds)
		}
	}
}

// waiting writes the time in which at least one task waited for a resource, which the kernel calls "some".
func waiting(get func(*cgroupfs.Reading) *cgroupfs.Pressure) func(*writer, *Group) {
	return func(w *writer, g *Group) {
		if p := get(&g.Reading); p.Known {
			w.value(float64(p.Some.Total) / microseconds)
		}
	}
}
