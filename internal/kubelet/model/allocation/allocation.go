// Package allocation supports in-place pod resize by separating the resources that a pod's spec
// requests from those that the node has allocated to it.
//
// The desired resources are in the API's spec. The allocated resources are those that the node has
// admitted; the two agree once the node accepts a resize. The containers are updated afterwards;
// until then the resize is in progress.
//
// All functions are pure and safe for concurrent use. They never modify their arguments, and
// results share unchanged data with them.
package allocation

import (
	"encoding/json"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	resourcehelper "k8s.io/component-helpers/resource"
)

// Pending explains why a requested resize has not been allocated.
type Pending struct {
	Reason  string // v1.PodReasonDeferred or v1.PodReasonInfeasible
	Message string
	// Generation is the generation of the pod that requested the resize.
	Generation int64
}

// IsEvaluation reports whether a condition is the scheduler's statement that a deferred resize fits. The scheduler
// of Kubernetes 1.38 preempts no pod for a resize while that condition is there, and the kubelet must remove it.
func IsEvaluation(c v1.PodCondition) bool {
	return c.Type == "SchedulerEvaluationCompleted" && c.Reason == "DeferredPodResize"
}

// Progress describes a resize that is allocated but not yet applied to the containers.
type Progress struct {
	Error string // why the resize is stalled; empty if it is not
	// Generation is the pod's generation when the resize was allocated.
	Generation int64
}

// Preserve returns pod with the resources of started, an earlier version of the same pod. The sizeLimit of an
// emptyDir counts as a resource, here and in [Differs].
func Preserve(pod, started *v1.Pod) *v1.Pod {
	if !Differs(pod, started) {
		return pod
	}
	p := *pod
	p.Spec.Resources = started.Spec.Resources
	p.Spec.InitContainers = withResourcesOf(pod.Spec.InitContainers, started.Spec.InitContainers)
	p.Spec.Containers = withResourcesOf(pod.Spec.Containers, started.Spec.Containers)
	if sizeLimitsDiffer(pod, started) {
		p.Spec.Volumes = started.Spec.Volumes // Nothing else in a pod's volumes can change.
	}
	return &p
}

// withResourcesOf returns a copy of containers in which each has the resources of its namesake in started.
func withResourcesOf(containers, started []v1.Container) []v1.Container {
	out := slices.Clone(containers)
	for i := range out {
		if previous := named(started, out[i].Name); previous != nil {
			out[i].Resources = previous.Resources
		}
	}
	return out
}

// Differs reports whether two versions of a pod request different resources.
func Differs(a, b *v1.Pod) bool {
	return !equality.Semantic.DeepEqual(a.Spec.Resources, b.Spec.Resources) ||
		differ(a.Spec.InitContainers, b.Spec.InitContainers) || differ(a.Spec.Containers, b.Spec.Containers) ||
		sizeLimitsDiffer(a, b)
}

func sizeLimitsDiffer(a, b *v1.Pod) bool {
	for i := range min(len(a.Spec.Volumes), len(b.Spec.Volumes)) {
		x, y := a.Spec.Volumes[i].EmptyDir, b.Spec.Volumes[i].EmptyDir
		if x != nil && y != nil && !equality.Semantic.DeepEqual(x.SizeLimit, y.SizeLimit) {
			return true
		}
	}
	return false
}

func differ(a, b []v1.Container) bool {
	return slices.ContainsFunc(a, func(c v1.Container) bool {
		other := named(b, c.Name)
		return other != nil && !equality.Semantic.DeepEqual(c.Resources, other.Resources)
	})
}

func named(containers []v1.Container, name string) *v1.Container {
	i := slices.IndexFunc(containers, func(c v1.Container) bool { return c.Name == name })
	if i < 0 {
		return nil
	}
	return &containers[i]
}

// FromStatus returns pod with the resources reported in its status, which are those that a previous
// kubelet allocated. A container without resources in the status retains those of its spec.
func FromStatus(pod *v1.Pod) *v1.Pod {
	p := *pod
	// The upstream kubelet also reports totals for a pod that has no pod-level resources.
	if pod.Spec.Resources != nil && pod.Status.Resources != nil {
		p.Spec.Resources = pod.Status.Resources
	}
	p.Spec.InitContainers = withReportedResources(pod.Spec.InitContainers, pod.Status.InitContainerStatuses)
	p.Spec.Containers = withReportedResources(pod.Spec.Containers, pod.Status.ContainerStatuses)
	return &p
}

func withReportedResources(containers []v1.Container, statuses []v1.ContainerStatus) []v1.Container {
	all := slices.Clone(containers)
	for i := range all {
		for j := range statuses {
			if statuses[j].Name == all[i].Name && statuses[j].Resources != nil {
				all[i].Resources = *statuses[j].Resources
			}
		}
	}
	return all
}

// Grows reports whether pod requests more CPU or memory than started, an earlier version of the
// same pod.
func Grows(pod, started *v1.Pod) bool {
	before := resourcehelper.PodRequests(started, resourcehelper.PodResourcesOptions{})
	after := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
	return after.Cpu().Cmp(*before.Cpu()) > 0 || after.Memory().Cmp(*before.Memory()) > 0
}

// EventMessage returns the message of a resize event in the upstream kubelet's format: the stage,
// followed by JSON with the pod's resources, its generation and, if not empty, cause.
func EventMessage(stage string, pod *v1.Pod, cause string) string {
	type container struct {
		Name      string                  `json:"name"`
		Resources v1.ResourceRequirements `json:"resources,omitzero"`
	}
	list := func(containers []v1.Container) []container {
		var out []container
		for i := range containers {
			out = append(out, container{containers[i].Name, containers[i].Resources})
		}
		return out
	}
	text, err := json.Marshal(struct {
		InitContainers []container `json:"initContainers,omitempty"`
		Containers     []container `json:"containers,omitempty"`
		Generation     int64       `json:"generation"`
		Error          string      `json:"error,omitempty"`
	}{list(pod.Spec.InitContainers), list(pod.Spec.Containers), pod.Generation, cause})
	if err != nil {
		return stage
	}
	return fmt.Sprintf("Pod resize %s: %s", stage, text)
}
