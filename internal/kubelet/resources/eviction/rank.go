package eviction

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// A candidate is an evictable pod with its usage of the starved resource.
type candidate struct {
	pod   *v1.Pod
	used  int64
	usage podUsage
}

// rank returns the evictable pods for a signal in upstream's eviction order: pods over their
// requests first, then by lowest priority, then by greatest usage above requests. For PIDs the
// order is priority, then usage. Unlike upstream, it omits pods whose usage is unknown or zero.
func rank(s Signal, l layout, pods []*v1.Pod, usage func(*v1.Pod) (podUsage, bool)) []candidate {
	var all []candidate
	for _, pod := range pods {
		if staticpod.IsCritical(pod) {
			continue
		}
		u, known := usage(pod)
		if !known {
			continue
		}
		if used := usageOf(s, l, &u); used > 0 {
			all = append(all, candidate{pod: pod, used: used, usage: u})
		}
	}

	slices.SortStableFunc(all, func(a, b candidate) int {
		priority := cmp.Compare(corev1helpers.PodPriority(a.pod), corev1helpers.PodPriority(b.pod))
		if s == PIDAvailable {
			return cmp.Or(priority, cmp.Compare(b.used, a.used))
		}
		overA := a.overRequest(s.resource())
		overB := b.overRequest(s.resource())
		return cmp.Or(positiveFirst(overA, overB), priority, cmp.Compare(overB, overA))
	})
	return all
}

// positiveFirst orders a positive number before one that is not. Other pairs are equal.
func positiveFirst(a, b int64) int {
	switch {
	case (a > 0) == (b > 0):
		return 0
	case a > 0:
		return -1
	default:
		return 1
	}
}

// overRequest returns the pod's usage above its request. Inodes have no requests.
func (c candidate) overRequest(name v1.ResourceName) int64 {
	requests := resourcehelper.PodRequests(c.pod, resourcehelper.PodResourcesOptions{})
	request := requests[name]
	return c.used - request.Value()
}

// usageOf returns a pod's usage of a signal's resource, or 0 if it is unknown.
func usageOf(s Signal, l layout, u *podUsage) int64 {
	switch s.resource() {
	case v1.ResourceMemory:
		if u.Memory == nil {
			return 0
		}
		return value(u.Memory.WorkingSetBytes)
	case pids:
		if u.ProcessStats == nil {
			return 0
		}
		return value(u.ProcessStats.ProcessCount)
	default:
		return sum(onDisk(s, l, u))
	}
}

// onDisk returns a pod's usage on the filesystem of a signal.
func onDisk(s Signal, l layout, u *podUsage) []item {
	local, layers := l.contains(s)
	return u.items(s.resource(), local, layers)
}

// value returns an optional stat as an int64, or 0 if it is absent.
func value(n *uint64) int64 {
	if n == nil {
		return 0
	}
	return int64(*n)
}
