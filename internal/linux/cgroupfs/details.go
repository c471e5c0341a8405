package cgroupfs

import (
	"bytes"
	"fmt"
	"io/fs"
)

// Details holds the usage and limits of a cgroup that a Reading omits.
type Details struct {
	UserCPU, SystemCPU Value // nanoseconds; the components of Reading.CPU

	// CFS bandwidth control: elapsed periods, periods in which the quota ran out, and nanoseconds
	// spent throttled.
	Periods, ThrottledPeriods, ThrottledTime Value

	Cache, Mapped, Kernel Value // bytes of page cache, mapped files and kernel memory
	MaxMemory             Value // peak of Reading.Memory
	LimitHits             Value // times the memory limit was reached
	HighHits              Value // times throttled by memory.high; v2 only
	MemoryReservation     Value // bytes protected from reclaim; unknown if unset
	MemoryAndSwapLimit    Value // bytes; v1 only, and unknown if unlimited
	OOMKills              Value // processes killed by the OOM killer

	ActiveFile, InactiveFile Value // bytes of page cache on each LRU list
	// Only in v2: bytes waiting for and under writeback, pages that reclaim scanned and freed, and
	// pages that were needed again after reclaim.
	Dirty, Writeback, Scanned, Reclaimed, RefaultedFile, RefaultedAnon Value

	Shares    Value // CPU weight in v1 shares, also on v2
	Quota     Value // microseconds of CPU time per period; unknown if unlimited
	Period    Value // microseconds
	TaskLimit Value // unknown if unlimited

	Devices []DeviceIO // in the kernel's order
}

// DeviceIO is a cgroup's cumulative I/O on one block device.
type DeviceIO struct {
	Major, Minor          uint32
	ReadBytes, WriteBytes uint64
	Reads, Writes         uint64
}

// The keys that ReadDetails reads from flat keyed files.
var (
	v1DetailNames = []string{"total_cache", "total_mapped_file", "total_active_file", "total_inactive_file"}
	v2DetailNames = []string{
		"file", "file_mapped", "kernel", "active_file", "inactive_file",
		"file_dirty", "file_writeback", "pgscan", "pgsteal", "workingset_refault_file", "workingset_refault_anon",
	}
	v1ThrottleNames  = []string{"nr_periods", "nr_throttled", "throttled_time"}
	v2CPUDetailNames = []string{"nr_periods", "nr_throttled", "throttled_usec", "user_usec", "system_usec"}
	oomKillNames     = []string{"oom_kill"}
	v1CPUNames       = []string{"user", "system"}
	v2EventNames     = []string{"oom_kill", "max", "high"}
)

// ReadDetails reads the details of a cgroup into d. It is meant to be called on demand, not
// periodically. The error is fs.ErrNotExist if the cgroup does not exist.
func (t *Tree) ReadDetails(group string, d *Details) error {
	s := t.scratch.Get().(*scratch)
	defer t.scratch.Put(s)
	*d = Details{Devices: d.Devices[:0]}
	if t.unified {
		t.detailsV2(s, group, d)
	} else {
		t.detailsV1(s, group, d)
	}
	exists := d.UserCPU.Known || d.Cache.Known || d.Shares.Known
	if !exists {
		return fmt.Errorf("read details of cgroup %s: %w", group, fs.ErrNotExist)
	}
	return nil
}

func (t *Tree) detailsV1(s *scratch, group string, d *Details) {
	cpu := t.dirs["cpu"]
	memory := t.dirs["memory"]
	io := t.dirs["blkio"]
	// cpuacct.usage_user and usage_sys are sampled at timer ticks, and may exceed the exact total.
	// The kernel scales only the values of cpuacct.stat to that total.
	if stat := s.file(t.dirs["cpuacct"], group, "cpuacct.stat"); stat != nil {
		values := s.stat(stat, v1CPUNames)
		d.UserCPU = ticksToNanos(values[0])
		d.SystemCPU = ticksToNanos(values[1])
	}
	d.Shares = s.number(cpu, group, "cpu.shares")
	d.Quota = s.number(cpu, group, "cpu.cfs_quota_us") // -1 (unlimited) parses as unknown
	d.Period = s.number(cpu, group, "cpu.cfs_period_us")
	if stat := s.file(cpu, group, "cpu.stat"); stat != nil {
		values := s.stat(stat, v1ThrottleNames)
		d.Periods = values[0]
		d.ThrottledPeriods = values[1]
		d.ThrottledTime = values[2]
	}

	if stat := s.file(memory, group, "memory.stat"); stat != nil {
		values := s.stat(stat, v1DetailNames)
		d.Cache = values[0]
		d.Mapped = values[1]
		d.ActiveFile = values[2]
		d.InactiveFile = values[3]
	}

	d.Kernel = s.number(memory, group, "memory.kmem.usage_in_bytes")
	d.MaxMemory = s.number(memory, group, "memory.max_usage_in_bytes")
	d.LimitHits = s.number(memory, group, "memory.failcnt")
	d.MemoryReservation = asLimit(s.number(memory, group, "memory.soft_limit_in_bytes"))
	d.MemoryAndSwapLimit = asLimit(s.number(memory, group, "memory.memsw.limit_in_bytes"))
	if control := s.file(memory, group, "memory.oom_control"); control != nil {
		d.OOMKills = s.stat(control, oomKillNames)[0]
	}

	d.TaskLimit = s.number(t.dirs["pids"], group, "pids.max")
	byteCounts := s.file(io, group, "blkio.throttle.io_service_bytes_recursive")
	d.Devices = parseV1IO(byteCounts, d.Devices, func(dev *DeviceIO) (read, written *uint64) {
		return &dev.ReadBytes, &dev.WriteBytes
	})
	operationCounts := s.file(io, group, "blkio.throttle.io_serviced_recursive")
	d.Devices = parseV1IO(operationCounts, d.Devices, func(dev *DeviceIO) (read, written *uint64) {
		return &dev.Reads, &dev.Writes
	})
}

func (t *Tree) detailsV2(s *scratch, group string, d *Details) {
	dir := t.dirs[""]
	if stat := s.file(dir, group, "cpu.stat"); stat != nil {
		values := s.stat(stat, v2CPUDetailNames)
		d.Periods = values[0]
		d.ThrottledPeriods = values[1]
		d.ThrottledTime = microsToNanos(values[2])
		d.UserCPU = microsToNanos(values[3])
		d.SystemCPU = microsToNanos(values[4])
	}

	if weight := s.number(dir, group, "cpu.weight"); weight.Known && weight.N > 0 {
		// Invert the shares-to-weight conversion, as cAdvisor does.
		d.Shares = Value{2 + (weight.N-1)*262142/9999, true}
	}
	if quota, period, ok := bytes.Cut(s.file(dir, group, "cpu.max"), []byte{' '}); ok {
		// A quota of "max" parses as unknown.
		d.Quota = parseNumber(quota)
		d.Period = parseNumber(period)
	}
	if stat := s.file(dir, group, "memory.stat"); stat != nil {
		values := s.stat(stat, v2DetailNames)
		d.Cache = values[0]
		d.Mapped = values[1]
		d.Kernel = values[2]
		d.ActiveFile = values[3]
		d.InactiveFile = values[4]
		d.Dirty = values[5]
		d.Writeback = values[6]
		d.Scanned = values[7]
		d.Reclaimed = values[8]
		d.RefaultedFile = values[9]
		d.RefaultedAnon = values[10]
	}

	d.MaxMemory = s.number(dir, group, "memory.peak")
	d.MemoryReservation = s.number(dir, group, "memory.min")
	if events := s.file(dir, group, "memory.events"); events != nil {
		values := s.stat(events, v2EventNames)
		d.OOMKills = values[0]
		d.LimitHits = values[1]
		d.HighHits = values[2]
	} else if group == "/" {
		// The root cgroup has no memory.events. The host's counter includes all cgroups, as that file would.
		d.OOMKills = s.stat(s.file(t.proc, "", "vmstat"), oomKillNames)[0]
	}
	d.TaskLimit = s.number(dir, group, "pids.max")
	d.Devices = parseV2IO(s.file(dir, group, "io.stat"), d.Devices)
}

// ticksToNanos converts from USER_HZ, which is 100 on all supported architectures.
func ticksToNanos(v Value) Value { return Value{v.N * 1e7, v.Known} }

func microsToNanos(v Value) Value { return Value{v.N * 1000, v.Known} }

// deviceOf finds or appends the entry for a device number such as "8:0". The entry is nil if text
// is malformed.
func deviceOf(text []byte, all []DeviceIO) ([]DeviceIO, *DeviceIO) {
	first, second, ok := bytes.Cut(text, []byte{':'})
	major := parseNumber(first)
	minor := parseNumber(second)
	if !ok || !major.Known || !minor.Known || major.N >= 1<<32 || minor.N >= 1<<32 {
		return all, nil
	}
	for i := range all {
		if uint64(all[i].Major) == major.N && uint64(all[i].Minor) == minor.N {
			return all, &all[i]
		}
	}
	all = append(all, DeviceIO{Major: uint32(major.N), Minor: uint32(minor.N)})
	return all, &all[len(all)-1]
}

// parseV1IO parses lines such as "8:0 Read 4096" into the counters that field selects.
func parseV1IO(data []byte, all []DeviceIO, field func(*DeviceIO) (read, written *uint64)) []DeviceIO {
	for line := range bytes.Lines(data) {
		fields := bytes.Fields(line)
		if len(fields) != 3 {
			continue // the "Total" line
		}
		var dev *DeviceIO
		all, dev = deviceOf(fields[0], all)
		if dev == nil {
			continue
		}
		read, written := field(dev)
		switch string(fields[1]) {
		case "Read":
			*read = parseNumber(fields[2]).N
		case "Write":
			*written = parseNumber(fields[2]).N
		}
	}
	return all
}

// parseV2IO parses lines such as "8:0 rbytes=1 wbytes=2 rios=3 wios=4".
func parseV2IO(data []byte, all []DeviceIO) []DeviceIO {
	for line := range bytes.Lines(data) {
		fields := bytes.Fields(line)
		if len(fields) < 2 {
			continue
		}
		var dev *DeviceIO
		all, dev = deviceOf(fields[0], all)
		if dev == nil {
			continue
		}
		for _, field := range fields[1:] {
			name, value, _ := bytes.Cut(field, []byte{'='})
			n := parseNumber(value).N
			switch string(name) {
			case "rbytes":
				dev.ReadBytes = n
			case "wbytes":
				dev.WriteBytes = n
			case "rios":
				dev.Reads = n
			case "wios":
				dev.Writes = n
			}
		}
	}
	return all
}
