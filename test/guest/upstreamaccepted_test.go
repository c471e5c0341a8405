//go:build guest

package guest_test

import (
	"math"
	"regexp"
)

var re = regexp.MustCompile

const mib = 1 << 20

// tolerances holds how far two numbers may be apart. The first match applies, and numbers without a match must be equal.
var tolerances = []struct {
	keys     *regexp.Regexp
	absolute float64
}{
	{re(`^summary\.pods.*\.usageCoreNanoSeconds$`), 100e6},
	{re(`container_memory_failcnt\{`), 0},

	// These depend on the time of a sample, or on what else the machine has done.
	{re(`\.psi\.|\.usage(NanoCores|CoreNanoSeconds)$|\.(pageFaults|majorPageFaults|[rt]xBytes)$`), math.Inf(1)},
	{re(`_(total|time_seconds|last_seen|io_current)\{`), math.Inf(1)},

	// The whole machine, on which upstream's kubelet takes more memory and disk space.
	{re(`^summary\.node\.(memory|swap|systemContainers\[kubelet]\.(memory|swap))\.\w+Bytes$`), 128 * mib},
	{re(`^resource:node_|^cadvisor:container_(memory_\w+|fs_usage_bytes)\{.*id="/"`), 128 * mib},
	{re(`\.(fs|containerFs|imageFs|logs|rootfs|ephemeral-storage)\.availableBytes$|\.fs\.usedBytes$`), 128 * mib},
	{re(`\.inodesFree$|\.fs\.inodesUsed$|\.curproc$|container_(fs_inodes_free|processes|threads)\{.*id="/"`), 100},

	// Two runs of the same pods. A container's peak includes runc, and its swap depends on the kernel's choice of pages.
	{re(`\.swap\.swapUsageBytes$|_swap_usage_bytes\{|container_memory_(swap|max_usage_bytes)\{`), 8 * mib},
	{re(`(\[swapper].*|\[pods])\.(memory|swap)\.\w+Bytes$|(pod|container)_memory_\w+\{.*(swapper|id="/kubepods.slice(/kubepods-burstable.slice)?")`), 8 * mib},
	{re(`\.memory\.\w+Bytes$|^(resource:(pod|container)|cadvisor:container)_memory_`), 1 * mib},

	// Holdfast also counts log directories, termination messages, /etc/hostname and /etc/resolv.conf.
	{re(`\.(logs|ephemeral-storage)\.usedBytes$`), 64 << 10},
	{re(`\.(logs|ephemeral-storage)\.inodesUsed$`), 10},
}

// An acceptedDifference is a way in which the nodes may differ. Make each as narrow as possible.
type acceptedDifference struct {
	reason string
	line   *regexp.Regexp // matches "KEY: Holdfast has VALUE, upstream VALUE"; a missing value is <nil>
}

var accepted = []acceptedDifference{
	// Statuses.
	{"upstream's kubelet is built without a version", re(`^node\.nodeInfo\.kubeletVersion:`)},
	{"Holdfast omits this field", re(`^node\.nodeInfo\.runningInUserNamespace: Holdfast has <nil>, upstream false$`)},
	{"the API server translates WebSocket sessions", re(`^node\.declaredFeatures\[ExtendWebSocketsToKubelet]: Holdfast has <nil>`)},
	{"nothing probes a resize", re(`\.conditions\[PodResizeInProgress]\.lastProbeTime: Holdfast has <nil>`)},
	{
		"upstream reads a pod's CPU request from its cgroup, and the weights of cgroup v2 are coarse",
		re(`^guaranteed\.resources\.requests\.cpu: Holdfast has (200m, upstream 181m|300m, upstream 284m|400m, upstream 386m)$`),
	},
	{
		"while a resize waits, upstream reports the pod's new memory request, and Holdfast the active one",
		re(`^guaranteed\.resources\.requests\.memory: Holdfast has 40Mi, upstream 20Mi$`),
	},
	{"upstream reads a finished pod's limit from its cgroup, which is gone", re(`^killed\.resources\.limits\.memory: Holdfast has 32Mi, upstream <nil>$`)},
	{
		"upstream reports containerd's reason, and containerd misses an OOM kill if systemd removes the container's cgroup first",
		re(`^killed\.containerStatuses\[app]\.state\.terminated\.reason: Holdfast has OOMKilled, upstream Error$`),
	},
	{
		"after a restart, upstream can check a resize before it has the container's stats",
		re(`^guaranteed\.conditions\[PodResizeInProgress]\.message: Holdfast has .*\(SAMPLE\), upstream .*\(SAMPLE\), missing container "app" memory usage]$`),
	},

	// Cgroups.
	{
		"NoSwap covers the whole pod, and upstream's only the containers",
		re(`-pod\w+\.slice/memory\.swap\.max: Holdfast has 0, upstream max$|^summary\.pods\[\w+]\.swap\.swapAvailableBytes: Holdfast has 0, upstream <nil>$`),
	},
	{
		"LimitedSwap applies to a running container, and upstream's only to new ones",
		re(`(podrequester.slice/cri-containerd-app.scope/memory.swap.max|requester.*(swapAvailableBytes|"})): Holdfast has 2\d{7}, upstream 0$`),
	},
	{
		"when a pod is resized, upstream gives the lowest weight to a container that has only the pod's CPU request",
		re(`-free\.scope/cpu\.weight: Holdfast has \d+, upstream 1$|container_spec_cpu_shares\{container="free".*upstream 2$`),
	},
	{"the only CPU is the same as no restriction", re(`^(kubepods|runtime|system)\.slice/cpuset\.cpus: Holdfast has <nil>, upstream 0$`)},
	{"upstream writes 2^62 for no limit", re(`/hugetlb\.2MB(\.rsvd)?\.max: Holdfast has max, upstream 4611686018427387904$`)},
	{"upstream takes a pod's huge pages away at a resize", re(`podguaranteed\.slice/hugetlb\.2MB(\.rsvd)?\.max: Holdfast has 2097152, upstream 0$`)},
	{"upstream denies huge pages to the host's daemons", re(`^(runtime|system)\.slice/hugetlb\.2MB(\.rsvd)?\.max: Holdfast has max, upstream 0$`)},

	// Stats that only Holdfast has.
	{"the runtime is measured as a process", re(`^summary\.node\.systemContainers\[runtime].*upstream <nil>$`)},
	{"the default interface is that of the default route, not always eth0", re(`\.network\.(name|[rt]x\w+): .*, upstream (<nil>)?$`)},
	{"a container's layer has a series", re(`^cadvisor:container_fs_usage_bytes\{container=.*upstream <nil>$`)},
	{"the count of OOM kills outlives the container", re(`^cadvisor:container_oom_events_total\{.*pod="killed"}: Holdfast has 1, upstream <nil>$`)},
	{"upstream has 0 with cgroup v2", re(`^cadvisor:container_memory_(kernel_usage|failcnt)\{.*upstream 0$`)},

	// Stats that only upstream has.
	{"a cgroup has these once it has done I/O", re(`^cadvisor:container_(blkio_device_usage|fs_(reads|writes)(_bytes)?)_total\{.*id="/kubepods.*<nil>`)},
	{
		"upstream lists every filesystem and device, and Holdfast only the disk of its root directory",
		re(`^cadvisor:container_(fs|blkio)_\w+\{device="(/dev/(shm|zram0)|(/run|/tmp|/var/lib/kubelet/pods|overlay_)[^"]*)", id="/".*Holdfast has <nil>`),
	},
	{"a QoS class without pods has no series", re(`id="/kubepods.slice/kubepods-besteffort.slice".*Holdfast has <nil>`)},
	{"upstream counts only a cgroup's own processes", re(`^cadvisor:container_(processes|file_descriptors|sockets)\{.*id="/([^"]*\.slice)?".*<nil>, upstream 0$`)},
	{
		"the kernel has no such value for the root cgroup",
		re(`^cadvisor:container_(memory_(events_\w+|failcnt|max_usage_bytes)|spec_cpu_\w+|ulimits_soft)\{id="/".*Holdfast has <nil>`),
	},
	{"Kubernetes sets no CPU burst and no Docker health check", re(`^cadvisor:container_(cpu_cfs_burst_\w+|health_state)\{.*<nil>, upstream (0|-1)$`)},
	{"Holdfast does not report the host's topology", re(`^cadvisor:machine_(cpu_(books|drawers|physical_cores|sockets)|nvm_\w+)\{.*Holdfast has <nil>`)},
	{"these describe cAdvisor, or are deprecated", re(`^(cadvisor:(cadvisor_version_info|(container|machine)_scrape_error)|resource:scrape_error)\{.*Holdfast has <nil>`)},
}
