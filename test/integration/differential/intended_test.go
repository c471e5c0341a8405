//go:build full

package differential

import (
	"math"
	"regexp"
)

var re = regexp.MustCompile

const (
	kib = 1 << 10
	mib = 1 << 20
)

// tolerances holds how far two samples of a value may be apart. The first match applies, and a value
// without a match must be equal.
var tolerances = []struct {
	keys               *regexp.Regexp
	absolute, relative float64
}{
	// These depend on when the sample was taken, or on what else the host is doing.
	{re(`\.(time|startTime)$|_time_seconds\{|_last_seen\{`), math.Inf(1), 0},
	{re(`\.psi\.|\.usageNanoCores$|\.majorPageFaults$|\.[rt]x(Bytes|Errors)$|_io_current\{`), math.Inf(1), 0},
	{re(`^container_memory_(file_|mapped_|total_).*id="/",`), math.Inf(1), 0},

	// The whole host.
	{re(`^node\.(cpu|memory|swap|rlimit\.curproc)|^resource:node_|^container_memory_.*id="/",`), 0, 0.25},
	{re(`^node\.fs\.(usedBytes|inodesUsed)$|^container_fs_usage_bytes`), 0, 0.05},
	{re(`\.memory\.\w+Bytes$|^(resource:\w+|container)_memory_`), 8 * mib, 0},
	{re(`\.(availableBytes|inodesFree)$|_(available_bytes|inodes_free)\{`), 0, 0.05},

	// Two runs of the same container.
	{re(`\.usageCoreNanoSeconds$`), 100e6, 0.5},
	{re(`\.pageFaults$`), 1000, 0.25},
	{re(`^container_threads\{`), 4, 0.25},

	// Holdfast also counts log directories, the logs of exited containers, termination messages,
	// /etc/hostname and /etc/resolv.conf.
	{re(`\.(logs|ephemeral-storage)\.usedBytes$|^kubelet_container_log_`), 64 * kib, 0},
	{re(`\.(logs|ephemeral-storage)\.inodesUsed$`), 10, 0},
}

// A kind is how a fact differs.
type kind int

const (
	differs kind = iota
	onlyHoldfast
	onlyUpstream
)

// A difference is a set of facts in which Holdfast departs from upstream on purpose.
type difference struct {
	kind kind
	keys *regexp.Regexp
}

var intended = []difference{
	// Holdfast measures these as processes; upstream needs them in cgroups of their own.
	{onlyHoldfast, re(`^node\.systemContainers\[(kubelet|runtime)\]`)},
	{differs, re(`^node\.systemContainers\[(kubelet|runtime)\]`)},
	// A directory that shares a disk has its own usage, not the disk's.
	{differs, re(`\.volume\[data\]\.(usedBytes|inodesUsed)$|^kubelet_volume_stats_(used_bytes|inodes_used)\{`)},
	// The default interface is that of the default route, not always eth0.
	{differs, re(`^(node|pods\[host\])\.network\.name$`)},
	{onlyHoldfast, re(`^(node|pods\[host\])\.network\.[rt]x`)},
	// With cgroup v1, upstream's page faults exclude child cgroups, so a pod has none.
	{differs, re(`^(node|node\.systemContainers\[pods\]|pods\[\w+\])\.memory\.pageFaults$`)},
	// With cgroup v1, upstream takes the limit on memory plus swap for available swap.
	{differs, re(`\.swap\.swapAvailableBytes$|^resource:container_swap_limit_bytes\{`)},
	// With cgroup v1, upstream's root cgroup has 0 threads, and the processes of the cpu hierarchy instead of the memory's.
	{differs, re(`^container_(processes|threads)\{.*id="/",`)},

	// Holdfast reports more: the size of layers, pressure on a hybrid host, and the root disk's bytes.
	{onlyHoldfast, re(`^container_fs_usage_bytes\{container="main"|^container_pressure_`)},
	{onlyHoldfast, re(`^container_(blkio_device_usage|fs_reads_bytes|fs_writes_bytes)_total.*id="/",`)},
	// A cgroup has these once it has done I/O, which depends on the page cache.
	{onlyHoldfast, re(`^container_(blkio_device_usage|fs_(reads|writes)(_bytes)?)_total.*id="/PARENT`)},
	{onlyUpstream, re(`^container_(blkio_device_usage|fs_(reads|writes)(_bytes)?)_total.*id="/PARENT`)},

	// Upstream reports 0 for what the kernel does not provide, with this cgroup version or for the root.
	{onlyUpstream, re(`\.psi\.|\.io\.time$`)},
	{onlyUpstream, re(`^container_memory_(events_high|file_dirty|file_writeback|pgscan|pgsteal|workingset_refault)_`)},
	{onlyUpstream, re(`^container_(threads|ulimits|oom_events|spec_cpu|spec_memory_swap|memory_(events|failcnt|max_usage|swap))\w*\{.*id="/",`)},
	// Upstream counts only a cgroup's own processes, so a pod has 0.
	{onlyUpstream, re(`^container_(processes|file_descriptors|sockets)\{.*name="",`)},
	// Upstream lists every mounted filesystem and device; Holdfast the one that holds its root directory.
	{onlyUpstream, re(`^container_(fs|blkio)_.*id="/",`)},

	// Kubernetes sets no CPU burst and no Docker health check.
	{onlyUpstream, re(`^container_(cpu_cfs_burst_|health_state)`)},
	// Holdfast does not report the host's topology.
	{onlyUpstream, re(`^machine_(cpu_(books|drawers|physical_cores|sockets)|nvm_|dimm_)`)},
	// These describe cAdvisor, or are deprecated. Holdfast has holdfast_stats_errors_total.
	{onlyUpstream, re(`^(cadvisor_version_info|container_scrape_error|machine_scrape_error|resource:scrape_error)\{`)},
}
