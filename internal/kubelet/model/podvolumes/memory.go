package podvolumes

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/resource"
)

// MemorySize returns the size in bytes of a memory-backed emptyDir, or 0 for other media. As
// upstream, it is the smallest of the sizeLimit, the pod's memory limit and the node's allocatable
// memory.
func MemorySize(pod *v1.Pod, source *v1.EmptyDirVolumeSource, allocatable v1.ResourceList) int64 {
	if source.Medium != v1.StorageMediumMemory {
		return 0
	}
	size := allocatable.Memory().Value()
	lowerTo := func(limit int64) {
		if limit <= 0 {
			return
		}
		if size == 0 || limit < size {
			size = limit
		}
	}
	if hasMemoryLimit(pod) {
		limits := resource.PodLimits(pod, resource.PodResourcesOptions{})
		lowerTo(limits.Memory().Value())
	}
	if source.SizeLimit != nil {
		lowerTo(source.SizeLimit.Value())
	}
	return size
}

// hasMemoryLimit reports whether the pod as a whole has a memory limit.
func hasMemoryLimit(pod *v1.Pod) bool {
	if resource.IsPodLevelResourcesSet(pod) {
		if _, ok := pod.Spec.Resources.Limits[v1.ResourceMemory]; ok {
			return true
		}
	}
	for c := range containers(pod) {
		if c.Resources.Limits.Memory().IsZero() {
			return false
		}
	}
	return true
}
