package rules

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// oomReportLag is how far the time of a container's exit may be from that of the kernel's report of its kill.
const oomReportLag = 15 * time.Second

// hostOutOfMemory reports whether an OOM kill in a container was due to the host rather than to a limit, and returns
// the remedy. The runtime reports both alike. An empty name stands for any container of the pod.
func (e *evaluation) hostOutOfMemory(pod *v1.Pod, container string, killed time.Time) (remedy shellword.Remedy, ok bool) {
	for _, p := range e.Reported {
		isHostKill := p.Code == health.OutOfMemory && p.Object == health.Node(pod.Spec.NodeName)
		if isHostKill && p.Since.Sub(killed).Abs() <= oomReportLag {
			return p.Hint, true
		}
	}
	if hasMemoryLimit(pod, container) {
		return "", false
	}
	return "find what uses the memory, in pods or on the host, and limit it; or add memory", true
}

func hasMemoryLimit(pod *v1.Pod, container string) bool {
	if r := pod.Spec.Resources; r != nil && !r.Limits.Memory().IsZero() {
		return true
	}
	return slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c v1.Container) bool {
		return (container == "" || c.Name == container) && !c.Resources.Limits.Memory().IsZero()
	})
}
