// Package hoststats reads the host's identity, capacity and usage from /proc, /sys, /etc, /run and
// statfs(2). It writes nothing and starts no goroutines.
//
// Every call reads current values; only the resolver configuration is cached, as a fallback for
// read errors. All functions are safe for concurrent use.
package hoststats

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
	"k8s.io/utils/cpuset"

	"github.com/holdfast-dev/holdfast/internal/linux/cgroupfs"
	"github.com/holdfast-dev/holdfast/internal/linux/container"
)

// A MemoryModel defines which memory is available. The working set is the rest.
type MemoryModel int

const (
	// Upstream counts as available all but anonymous memory, shared memory and the active page cache.
	Upstream MemoryModel = iota
	// KernelEstimate counts as available what processes can still allocate, according to the kernel.
	KernelEstimate
)

// A Host reads the stats of the local host.
type Host struct {
	// MemoryModel applies to the results of Free.
	MemoryModel MemoryModel
	// Unswappable, if not nil, returns the bytes of anonymous memory that may not be swapped out. Only
	// [KernelEstimate] calls it, and only while swap is free.
	Unswappable func() int64

	dir  string // the kubelet's root directory
	root string // prefix for /proc, /sys and /etc; empty except in tests

	// These fields describe the container in which the node itself runs. Only [NewLimited]
	// sets them.
	limits     func() container.Limits
	podsCgroup string
	usage      func(group string) (cgroupfs.Reading, error)
}

// New returns a Host. dir is the kubelet's root directory, whose filesystem is the node's ephemeral
// storage.
func New(dir string) *Host { return &Host{dir: dir} }

// Machine returns the host's capacity (CPU, memory, ephemeral storage, huge pages) and system
// information. Unavailable information is left empty; only unreadable memory or storage is an
// error.
func (h *Host) Machine() (v1.ResourceList, v1.NodeSystemInfo, error) {
	meminfo, err := h.meminfo()
	if err != nil {
		return nil, v1.NodeSystemInfo{}, err
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(h.dir, &disk); err != nil {
		return nil, v1.NodeSystemInfo{}, &fs.PathError{Op: "statfs", Path: h.dir, Err: err}
	}

	capacity := v1.ResourceList{
		v1.ResourceCPU:              *resource.NewQuantity(h.cpus(), resource.DecimalSI),
		v1.ResourceMemory:           *resource.NewQuantity(sum(meminfo.MemTotalBytes), resource.BinarySI),
		v1.ResourceEphemeralStorage: *resource.NewQuantity(int64(disk.Blocks*uint64(disk.Frsize)), resource.BinarySI),
	}
	h.limitCapacity(capacity)
	if err := h.hugePages(capacity); err != nil {
		return nil, v1.NodeSystemInfo{}, err
	}

	info := v1.NodeSystemInfo{
		MachineID:       h.readTrimmed("etc/machine-id", "var/lib/dbus/machine-id"),
		SystemUUID:      strings.ToLower(h.readTrimmed("sys/class/dmi/id/product_uuid", "proc/device-tree/vm,uuid", "etc/machine-id")),
		BootID:          h.readTrimmed("proc/sys/kernel/random/boot_id"),
		KernelVersion:   h.readTrimmed("proc/sys/kernel/osrelease"),
		OSImage:         h.osImage(),
		OperatingSystem: runtime.GOOS,
		Architecture:    runtime.GOARCH,
	}
	if swap := sum(meminfo.SwapTotalBytes); swap > 0 {
		info.Swap = &v1.NodeSwapStatus{Capacity: &swap}
	}
	return capacity, info, nil
}

// Free returns the host's memory, swap and PID usage.
func (h *Host) Free() (stats.NodeStats, error) {
	meminfo, err := h.meminfo()
	if err != nil {
		return stats.NodeStats{}, err
	}
	maxPID, err := h.maxTasks()
	if err != nil {
		return stats.NodeStats{}, err
	}
	tasks, err := h.tasks()
	if err != nil {
		return stats.NodeStats{}, err
	}
	memory, err := h.limitMemory(h.memoryOf(meminfo))
	if err != nil {
		return stats.NodeStats{}, err
	}

	swapTotal := uint64(sum(meminfo.SwapTotalBytes))
	swapFree := min(uint64(sum(meminfo.SwapFreeBytes)), swapTotal)
	return stats.NodeStats{
		Memory: memory,
		Rlimit: &stats.RlimitStats{MaxPID: &maxPID, NumOfRunningProcesses: &tasks},
		Swap:   &stats.SwapStats{SwapAvailableBytes: &swapFree, SwapUsageBytes: new(swapTotal - swapFree)},
	}, nil
}

// memoryOf computes what upstream reads from the root cgroup, which a host may lack. Usage is
// anonymous memory plus the page cache, so kernel caches do not count as used. The working set is
// the usage without inactive file pages. All other memory is available, except for reserved huge pages.
// It applies [Host.MemoryModel].
func (h *Host) memoryOf(meminfo *procfs.Meminfo) *stats.MemoryStats {
	anon := sum(meminfo.AnonPagesBytes)
	usage := anon + sum(meminfo.CachedBytes, meminfo.BuffersBytes, meminfo.SwapCachedBytes)
	workingSet := max(usage-sum(meminfo.InactiveFileBytes), 0)
	total := max(sum(meminfo.MemTotalBytes)-sum(meminfo.HugetlbBytes), 0)
	available := max(total-workingSet, 0)
	if meminfo.MemAvailable != nil && h.MemoryModel == KernelEstimate {
		available = min(h.availableMemory(meminfo), total)
		workingSet = total - available
	}
	return &stats.MemoryStats{
		UsageBytes: new(uint64(usage)), WorkingSetBytes: new(uint64(workingSet)), RSSBytes: new(uint64(anon)), AvailableBytes: new(uint64(available)),
	}
}

// Filesystem returns the stats and device number of the filesystem that holds path. Blocks reserved
// for root are part of the capacity, but neither used nor available.
func (h *Host) Filesystem(path string) (used stats.FsStats, device uint64, err error) {
	var disk unix.Statfs_t
	if err := unix.Statfs(path, &disk); err != nil {
		return stats.FsStats{}, 0, &fs.PathError{Op: "statfs", Path: path, Err: err}
	}
	var file unix.Stat_t
	if err := unix.Stat(path, &file); err != nil {
		return stats.FsStats{}, 0, &fs.PathError{Op: "stat", Path: path, Err: err}
	}
	return statsOf(&disk), file.Dev, nil
}

// statsOf converts statfs results. A filesystem that allocates inodes dynamically, such as btrfs,
// reports 0 of 0, which is omitted.
func statsOf(disk *unix.Statfs_t) stats.FsStats {
	size := uint64(disk.Frsize)
	usedBlocks := disk.Blocks - min(disk.Bfree, disk.Blocks)
	s := stats.FsStats{
		CapacityBytes: new(disk.Blocks * size), AvailableBytes: new(disk.Bavail * size), UsedBytes: new(usedBlocks * size),
	}
	if disk.Files > 0 {
		s.Inodes = new(disk.Files)
		s.InodesFree = new(disk.Ffree)
		s.InodesUsed = new(disk.Files - min(disk.Ffree, disk.Files))
	}
	return s
}

// cpus returns the number of online CPUs. The kubelet's own CPU affinity may allow fewer, but
// that affinity does not restrict pods.
func (h *Host) cpus() int64 {
	if online, err := cpuset.Parse(h.readTrimmed("sys/devices/system/cpu/online")); err == nil && !online.IsEmpty() {
		return int64(online.Size())
	}
	return int64(runtime.NumCPU())
}

// maxTasks returns the maximum number of processes and threads: the smaller of pid_max and
// threads-max.
func (h *Host) maxTasks() (int64, error) {
	limit, err := strconv.ParseInt(h.readTrimmed("proc/sys/kernel/pid_max"), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read pid_max: %w", err)
	}
	if threads, err := strconv.ParseInt(h.readTrimmed("proc/sys/kernel/threads-max"), 10, 64); err == nil {
		limit = min(limit, threads)
	}
	return limit, nil
}

// proc opens the host's /proc.
func (h *Host) proc() (procfs.FS, error) { return procfs.NewFS(filepath.Join("/", h.root, "proc")) }

// meminfo returns the values of /proc/meminfo.
func (h *Host) meminfo() (*procfs.Meminfo, error) {
	proc, err := h.proc()
	if err != nil {
		return nil, err
	}
	meminfo, err := proc.Meminfo()
	if err != nil {
		return nil, err
	}
	if meminfo.MemTotal == nil || meminfo.AnonPages == nil {
		return nil, errors.New("/proc/meminfo has no MemTotal or no AnonPages")
	}
	return &meminfo, nil
}

// sum adds values of /proc/meminfo. A value that the kernel does not report counts as 0.
func sum(values ...*uint64) (total int64) {
	for _, value := range values {
		if value != nil {
			total += int64(*value)
		}
	}
	return total
}

// tasks returns the number of processes and threads. The fourth field of /proc/loadavg is
// running/total.
func (h *Host) tasks() (int64, error) {
	fields := strings.Fields(h.readTrimmed("proc/loadavg"))
	if len(fields) < 4 {
		return 0, errors.New("/proc/loadavg has no task count")
	}
	_, existing, _ := strings.Cut(fields[3], "/")
	n, err := strconv.ParseInt(existing, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("read /proc/loadavg: %w", err)
	}
	return n, nil
}

// hugePages adds a resource for each huge page size that the kernel supports, even if no pages are
// reserved, as the upstream kubelet does.
func (h *Host) hugePages(capacity v1.ResourceList) error {
	dirs, err := filepath.Glob(filepath.Join("/", h.root, "sys/kernel/mm/hugepages/hugepages-*kB"))
	if err != nil {
		return err
	}
	for _, dir := range dirs {
		text := strings.TrimSuffix(strings.TrimPrefix(filepath.Base(dir), "hugepages-"), "kB")
		kib, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			continue // not a page size
		}
		content, err := os.ReadFile(filepath.Join(dir, "nr_hugepages"))
		if err != nil {
			return err
		}
		count, err := strconv.ParseInt(string(bytes.TrimSpace(content)), 10, 64)
		if err != nil {
			return fmt.Errorf("read %s: %w", dir, err)
		}
		size := resource.NewQuantity(kib<<10, resource.BinarySI)
		name := v1.ResourceName(v1.ResourceHugePagesPrefix + size.String())
		capacity[name] = *resource.NewQuantity(count*kib<<10, resource.BinarySI)
	}
	return nil
}

// osImage returns the distribution's PRETTY_NAME.
func (h *Host) osImage() string {
	for _, name := range []string{"etc/os-release", "usr/lib/os-release"} {
		content, err := os.ReadFile(filepath.Join("/", h.root, name))
		if err != nil {
			continue
		}
		scanner := bufio.NewScanner(bytes.NewReader(content))
		for scanner.Scan() {
			if value, ok := strings.CutPrefix(scanner.Text(), "PRETTY_NAME="); ok {
				return strings.Trim(value, `"'`)
			}
		}
	}
	return "Unknown"
}

// readTrimmed returns the trimmed content of the first readable file, or "".
func (h *Host) readTrimmed(names ...string) string {
	for _, name := range names {
		if content, err := os.ReadFile(filepath.Join("/", h.root, name)); err == nil {
			return strings.Trim(string(content), " \t\r\n\x00")
		}
	}
	return ""
}
