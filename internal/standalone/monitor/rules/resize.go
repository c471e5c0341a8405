package rules

import (
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// stalledResize reports a resize that the node has admitted and cannot apply. The pod runs on with its previous
// resources.
func stalledResize(pod *v1.Pod) []health.Problem {
	for _, c := range pod.Status.Conditions {
		if c.Type == v1.PodResizeInProgress && c.Reason == v1.PodReasonError {
			return []health.Problem{{
				Code: health.ResizeDeferred, Severity: health.Warning, Message: "resize deferred: " + c.Message, Since: c.LastTransitionTime.Time,
				Hint: "the node retries; make the pod use less memory, resize it back, or recreate it with the new resources",
			}}
		}
	}
	return nil
}
