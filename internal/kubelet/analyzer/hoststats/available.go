package hoststats

import (
	"path"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

const (
	// defaultZramCost is the 2:1 compression that the kernel's documentation of zram expects.
	defaultZramCost = 0.5
	// minZramSample is how many bytes a zram device must hold for its compression ratio to be meaningful.
	minZramSample = 16 << 20
)

// availableMemory returns how many more bytes processes can allocate before the OOM killer runs.
//
// MemAvailable excludes the kernel's own memory and its reserves, which together can exceed an eviction threshold.
// It also excludes swap and the cache of ZFS, so on a host that has them it can be low without any shortage.
func (h *Host) availableMemory(meminfo *procfs.Meminfo) int64 {
	available := sum(meminfo.MemAvailableBytes) + h.swappableMemory(meminfo)
	if arc := shrinkableARC(h.readTrimmed("proc/spl/kstat/zfs/arcstats")); arc > 0 && !h.hasContainerMeminfo() {
		available += arc
	}
	return available
}

// hasContainerMeminfo reports whether a file is mounted over /proc/meminfo, as LXCFS does. The amounts are then
// those of a container. The ARC is still the host's, and shrinking it frees nothing below the container's limit.
func (h *Host) hasContainerMeminfo() bool {
	var dir, file unix.Stat_t
	proc := path.Join("/", h.root, "proc")
	return unix.Stat(proc, &dir) == nil && unix.Stat(proc+"/meminfo", &file) == nil && dir.Dev != file.Dev
}

// swappableMemory returns how many bytes the kernel can free by swapping. SwapCached does not count: once no swap
// is free, the kernel stops reclaiming anonymous pages, and runs the OOM killer in spite of a large swap cache.
func (h *Host) swappableMemory(meminfo *procfs.Meminfo) int64 {
	free := sum(meminfo.SwapFreeBytes)
	if free == 0 {
		return 0
	}

	// A zram device stores pages in memory, so it frees only what compression saves.
	for device, space := range freeZram(h.readTrimmed("proc/swaps")) {
		cost := zramCost(h.readTrimmed(path.Join("sys/block", device, "mm_stat")))
		free -= int64(float64(space) * cost)
	}

	anon := sum(meminfo.ActiveAnonBytes, meminfo.InactiveAnonBytes)
	if h.Unswappable != nil {
		anon -= h.Unswappable()
	}
	return max(min(free, anon), 0)
}

// freeZram returns the free bytes of each zram device in /proc/swaps, whose columns are the path, the type, the size
// and the usage in KiB, and the priority.
func freeZram(swaps string) map[string]int64 {
	free := map[string]int64{}
	for line := range strings.Lines(swaps) {
		fields := strings.Fields(line)
		if len(fields) < 4 || fields[1] != "partition" {
			continue
		}
		if device := path.Base(fields[0]); strings.HasPrefix(device, "zram") {
			free[device] = max(parseAmount(fields[2])-parseAmount(fields[3]), 0) << 10
		}
	}
	return free
}

// zramCost returns the memory that a zram device needs for each byte that it stores, from 0 to 1. Its file mm_stat
// begins with orig_data_size, compr_data_size and mem_used_total.
func zramCost(mmStat string) float64 {
	fields := strings.Fields(mmStat)
	if len(fields) < 3 {
		return defaultZramCost
	}
	stored, used := parseAmount(fields[0]), parseAmount(fields[2])
	if stored < minZramSample {
		return defaultZramCost
	}
	return min(float64(used)/float64(stored), 1)
}

// shrinkableARC returns the bytes that ZFS's adaptive replacement cache releases under pressure: its size above
// c_min, which the module parameter zfs_arc_min sets. The columns of arcstats are a name, a type and a value.
func shrinkableARC(arcstats string) int64 {
	var size, minimum int64
	for line := range strings.Lines(arcstats) {
		switch fields := strings.Fields(line); {
		case len(fields) != 3:
		case fields[0] == "size":
			size = parseAmount(fields[2])
		case fields[0] == "c_min":
			minimum = parseAmount(fields[2])
		}
	}
	return max(size-minimum, 0)
}

// parseAmount returns a decimal number, or 0 if it is malformed or so large that sums could overflow.
func parseAmount(text string) int64 {
	n, err := strconv.ParseUint(text, 10, 50)
	if err != nil {
		return 0
	}
	return int64(n)
}
