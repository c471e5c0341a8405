package criconfig

import (
	"slices"
	"strings"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/kubernetes/pkg/apis/core/v1/helper/qos"
)

// The kernel's bounds on CPU shares and the CFS quota.
const (
	minShares = 2
	maxShares = 262144
	minQuota  = time.Millisecond
)

// OOM score adjustments, as in the upstream kubelet: best-effort containers are killed first and
// guaranteed ones last. Burstable ones rank in between, by the share of memory that they request.
const (
	oomGuaranteed = -997
	oomBestEffort = 1000
)

// Resources returns a container's CRI resources, for both creation and update.
func (n *Node) Resources(pod *v1.Pod, c *v1.Container) *runtimeapi.LinuxContainerResources {
	cpu := limitOf(pod, c, v1.ResourceCPU)
	memory := limitOf(pod, c, v1.ResourceMemory)
	request, ok := c.Resources.Requests[v1.ResourceCPU]
	if !ok {
		request = cpu
	}
	cpus := n.cpuSets(pod)
	if _, exclusive := cpus.Exclusive[c.Name]; exclusive {
		cpu = resource.Quantity{} // its CPUs bound the container, and a quota would only throttle it
	}

	out := n.linuxResources(request, cpu, memory)
	out.CpusetCpus = cpus.Of(c.Name).String()
	out.OomScoreAdj = n.oomScore(pod, c)
	out.HugepageLimits = hugepages(pod, c)
	if n.CgroupV2 && !n.SingleProcessOOMKill {
		// An OOM kill ends all processes of the container, so that none continues without its peers.
		out.Unified = map[string]string{"memory.oom.group": "1"}
	}
	if n.LimitedSwap {
		setSwapLimit(out, n.swapLimit(pod, c))
	}
	return out
}

// limitOf returns the limit that applies to a container: its own, or else the pod's. Zero means none.
func limitOf(pod *v1.Pod, c *v1.Container, name v1.ResourceName) resource.Quantity {
	own := c.Resources.Limits[name]
	if own.IsZero() && pod.Spec.Resources != nil {
		return pod.Spec.Resources.Limits[name]
	}
	return own
}

// sandboxResources returns the combined resources of the pod's containers, and the RuntimeClass
// overhead.
func (n *Node) sandboxResources(pod *v1.Pod) (all, overhead *runtimeapi.LinuxContainerResources) {
	opts := resourcehelper.PodResourcesOptions{ExcludeOverhead: true}
	limits := resourcehelper.PodLimits(pod, opts)
	request, ok := resourcehelper.PodRequests(pod, opts)[v1.ResourceCPU]
	if !ok {
		request = *limits.Cpu()
	}
	if len(n.cpuSets(pod).Exclusive) > 0 {
		delete(limits, v1.ResourceCPU)
	}
	all = n.linuxResources(request, *limits.Cpu(), *limits.Memory())
	overhead = &runtimeapi.LinuxContainerResources{}
	if o := pod.Spec.Overhead; o != nil {
		overhead = n.linuxResources(*o.Cpu(), *o.Cpu(), *o.Memory())
	}
	return all, overhead
}

func (n *Node) linuxResources(cpuRequest, cpuLimit, memoryLimit resource.Quantity) *runtimeapi.LinuxContainerResources {
	out := &runtimeapi.LinuxContainerResources{
		CpuShares:          shares(cpuRequest.MilliValue()),
		MemoryLimitInBytes: memoryLimit.Value(),
	}
	if !n.NoCPUQuota {
		out.CpuPeriod = n.cpuPeriod().Microseconds()
		out.CpuQuota = quota(cpuLimit.MilliValue(), n.cpuPeriod())
	}
	return out
}

func shares(milli int64) int64 {
	return min(max(milli*1024/1000, minShares), maxShares)
}

// quota returns a CFS quota in microseconds; zero means unlimited.
func quota(milli int64, period time.Duration) int64 {
	if milli == 0 {
		return 0
	}
	return max(milli*period.Microseconds()/1000, minQuota.Microseconds())
}

func (n *Node) oomScore(pod *v1.Pod, c *v1.Container) int64 {
	const nodeCritical = 2000001000 // priority of system-node-critical
	if pod.Spec.Priority != nil && *pod.Spec.Priority >= nodeCritical {
		return oomGuaranteed
	}
	switch qos.ComputePodQOS(pod) {
	case v1.PodQOSGuaranteed:
		return oomGuaranteed
	case v1.PodQOSBestEffort:
		return oomBestEffort
	default:
	}

	if n.MemoryCapacity == 0 {
		return oomBestEffort - 1
	}
	spare := spareRequest(pod)
	score := n.burstableScore(c.Resources.Requests.Memory().Value() + spare)
	if IsSidecar(c) && slices.ContainsFunc(pod.Spec.InitContainers, func(i v1.Container) bool { return i.Name == c.Name }) {
		// A sidecar is not killed before the containers that it serves.
		smallest := slices.MinFunc(pod.Spec.Containers, func(a, b v1.Container) int {
			return a.Resources.Requests.Memory().Cmp(*b.Resources.Requests.Memory())
		})
		score = min(score, n.burstableScore(smallest.Resources.Requests.Memory().Value()+spare))
	}
	// A burstable container ranks strictly between guaranteed and best-effort containers.
	return min(max(score, oomBestEffort+oomGuaranteed), oomBestEffort-1)
}

// burstableScore returns the OOM score adjustment for a memory request in bytes. The larger the request's
// share of the host's memory, the lower the score.
func (n *Node) burstableScore(request int64) int64 {
	return oomBestEffort - oomBestEffort*request/n.MemoryCapacity
}

// spareRequest returns each container's share, in bytes, of the memory that the pod requests beyond
// its containers' requests. As upstream, each init container has a share too.
func spareRequest(pod *v1.Pod) int64 {
	if !resourcehelper.IsPodLevelRequestsSet(pod) {
		return 0
	}
	total := resourcehelper.AggregateContainerRequests(pod, resourcehelper.PodResourcesOptions{})
	spare := max(0, pod.Spec.Resources.Requests.Memory().Value()-total.Memory().Value())
	return spare / int64(len(pod.Spec.InitContainers)+len(pod.Spec.Containers))
}

// hugepages returns a container's limit for each page size of its pod; the pod's cgroup allows no other size.
// Without a limit of its own or of the pod, the container gets no pages. It could otherwise take those of another
// container, which the kernel would then kill with SIGBUS.
func hugepages(pod *v1.Pod, c *v1.Container) []*runtimeapi.HugepageLimit {
	var out []*runtimeapi.HugepageLimit
	for name := range resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{ExcludeOverhead: true}) {
		size, ok := strings.CutPrefix(string(name), v1.ResourceHugePagesPrefix)
		if !ok {
			continue
		}
		q := limitOf(pod, c, name)
		// The kernel writes 2MB where the API writes 2Mi.
		out = append(out, &runtimeapi.HugepageLimit{PageSize: strings.TrimSuffix(size, "i") + "B", Limit: uint64(max(0, q.Value()))})
	}
	slices.SortFunc(out, func(a, b *runtimeapi.HugepageLimit) int { return strings.Compare(a.GetPageSize(), b.GetPageSize()) })
	return out
}
