package podcgroup

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	componentresource "k8s.io/component-helpers/resource"
	"k8s.io/kubectl/pkg/util/qos"
)

// The kernel's range of cpu.shares, and the CPU quota's default period and minimum.
const (
	minShares     = 2
	maxShares     = 262144
	defaultPeriod = 100_000 // microseconds
	minQuota      = 1_000   // microseconds
)

// limits contains the settings of a pod's cgroup.
type limits struct {
	class     v1.PodQOSClass
	milliCPU  int64            // CPU request
	quota     int64            // microseconds of CPU time per period; 0 means unlimited
	period    int64            // microseconds
	memory    int64            // bytes; 0 means unlimited
	pids      int64            // 0 means unlimited
	hugePages map[string]int64 // bytes by the kernel's name for the page size, such as 2MB
	swap      swapLimit
}

// A swapLimit is the value of a pod's memory.swap.max. The zero value leaves that file unchanged.
type swapLimit string

const (
	noSwap        swapLimit = "0"
	unlimitedSwap swapLimit = "max"
)

// limitsOf computes a pod's cgroup limits like upstream's ResourceConfigForPod: the pod is limited
// only if it has a pod-level limit or every container has a limit.
func limitsOf(pod *v1.Pod, cfg *Config) limits {
	l := limits{
		class: qos.GetPodQOS(pod), period: cmp.Or(cfg.CPUPeriod.Microseconds(), defaultPeriod),
		pids: max(cfg.PidsLimit, 0), hugePages: map[string]int64{},
	}
	requests := componentresource.PodRequests(pod, componentresource.PodResourcesOptions{})
	podLimits := componentresource.PodLimits(pod, componentresource.PodResourcesOptions{})
	if l.class != v1.PodQOSBestEffort {
		l.milliCPU = requests.Cpu().MilliValue()
		if !cfg.NoCPUQuota && everyContainerLimits(pod, v1.ResourceCPU) {
			l.quota = cpuQuota(podLimits.Cpu().MilliValue(), l.period)
		}
		if everyContainerLimits(pod, v1.ResourceMemory) {
			l.memory = podLimits.Memory().Value()
		}
	}
	for _, name := range slices.Sorted(maps.Keys(requests)) {
		if size, ok := hugePageSize(name); ok {
			quantity := requests[name]
			l.hugePages[size] += quantity.Value()
		}
	}
	return l
}

// everyContainerLimits reports whether a resource is limited for every container of a pod, by a pod-level
// limit or by a limit of each container.
func everyContainerLimits(pod *v1.Pod, name v1.ResourceName) bool {
	has := func(list v1.ResourceList) bool {
		quantity, ok := list[name]
		return ok && !quantity.IsZero()
	}
	if pod.Spec.Resources != nil && has(pod.Spec.Resources.Limits) {
		return true
	}
	for _, containers := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range containers {
			if !has(containers[i].Resources.Limits) {
				return false
			}
		}
	}
	return true
}

// hugePageSize returns the kernel's name for the page size of a hugepages-<size> resource.
func hugePageSize(name v1.ResourceName) (string, bool) {
	text, ok := strings.CutPrefix(string(name), v1.ResourceHugePagesPrefix)
	if !ok {
		return "", false
	}
	size, err := resource.ParseQuantity(text)
	if err != nil {
		return "", false
	}
	return kernelSize(size.Value()), true
}

// cpuShares converts millicores to cgroup v1 shares, at 1024 per CPU.
func cpuShares(milli int64) int64 {
	return min(max(milli*1024/1000, minShares), maxShares)
}

// cpuWeight converts v1 shares to a v2 weight as runtimes do, mapping [2, 262144] linearly to [1,
// 10000].
func cpuWeight(shares int64) int64 {
	return 1 + (shares-minShares)*9999/(maxShares-minShares)
}

// cpuQuota converts millicores to microseconds per period. 0, meaning unlimited, is preserved.
func cpuQuota(milli, period int64) int64 {
	if milli == 0 {
		return 0
	}
	return max(milli*period/1000, minQuota)
}
