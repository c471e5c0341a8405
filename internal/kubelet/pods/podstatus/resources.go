package podstatus

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
)

// setResources sets the totals of a pod whose phase is known.
func setResources(s *v1.PodStatus, in *Input) {
	pod := in.Pod
	s.AllocatedResources = resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
	switch {
	case in.Progress != nil && in.Previous.Resources != nil:
		s.Resources = in.Previous.Resources.DeepCopy() // until the containers have been resized
	case pod.Spec.Resources != nil:
		s.Resources = pod.Spec.Resources.DeepCopy() // The next kubelet process reads the allocation from it.
	default:
		s.Resources = &v1.ResourceRequirements{
			Requests: s.AllocatedResources.DeepCopy(),
			Limits:   resourcehelper.PodLimits(pod, resourcehelper.PodResourcesOptions{}),
		}
		if s.Phase == v1.PodRunning {
			dropUnenforced(s.Resources, pod)
		}
	}
}

// dropUnenforced reduces a pod's totals to those of its cgroup, which is what upstream reports of a running pod.
// The cgroup has CPU and memory, and a limit only if each container has one.
func dropUnenforced(totals *v1.ResourceRequirements, pod *v1.Pod) {
	containers := slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers)
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(totals.Requests)), maps.Keys(totals.Limits)) {
		hasNoLimit := func(c v1.Container) bool { return c.Resources.Limits.Name(name, "").IsZero() }
		switch {
		case name != v1.ResourceCPU && name != v1.ResourceMemory:
			delete(totals.Requests, name)
			delete(totals.Limits, name)
		case slices.ContainsFunc(containers, hasNoLimit):
			delete(totals.Limits, name)
		}
	}
}
