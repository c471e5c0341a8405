package podstatus

import (
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// final returns the last status of a pod that has stopped permanently, like upstream's TerminatePod. A
// container whose exit is unknown counts as failed. The phase becomes terminal, except for a static pod, which
// may be started again.
func final(pod *v1.Pod, last *v1.PodStatus, now metav1.Time) v1.PodStatus {
	s := *last.DeepCopy()
	if wasInitialized(pod, &s) {
		markTerminated(s.ContainerStatuses)
	}
	attempted := attemptedInitCount(s.InitContainerStatuses)
	markTerminated(s.InitContainerStatuses[:attempted])
	if staticpod.IsStatic(pod) {
		return s
	}
	if !terminal(&s) {
		s.Phase = v1.PodFailed
	}
	setUnready(&s, now)
	return s
}

// setUnready sets the readiness conditions of a terminated pod to false.
func setUnready(s *v1.PodStatus, now metav1.Time) {
	why := podCompleted
	if s.Phase == v1.PodFailed {
		why = podFailed
	}
	for i := range s.Conditions {
		c := &s.Conditions[i]
		isReadiness := c.Type == v1.PodReady || c.Type == v1.ContainersReady
		outdated := c.Status == v1.ConditionTrue || c.Reason != why
		if isReadiness && outdated {
			if c.Status != v1.ConditionFalse {
				c.LastTransitionTime = now
			}
			c.Status = v1.ConditionFalse
			c.Reason = why
			c.Message = ""
		}
	}
}

// markTerminated gives each container that has not terminated the state of a lost container.
func markTerminated(statuses []v1.ContainerStatus) {
	for i := range statuses {
		if s := &statuses[i]; s.State.Terminated == nil {
			s.State = lostState(lostWhenTerminated)
			s.Ready = false
			s.Started = new(false)
		}
	}
}

// attemptedInitCount returns how many leading init containers have been started, and at least one if there
// are any.
func attemptedInitCount(statuses []v1.ContainerStatus) int {
	for i := len(statuses) - 1; i > 0; i-- {
		if s := &statuses[i]; s.State.Waiting == nil || s.LastTerminationState.Terminated != nil {
			return i + 1
		}
	}
	return min(len(statuses), 1)
}

// wasInitialized reports whether regular containers may have run.
func wasInitialized(pod *v1.Pod, s *v1.PodStatus) bool {
	n := len(pod.Spec.InitContainers)
	if n == 0 {
		return true
	}
	for i := range s.ContainerStatuses {
		if c := &s.ContainerStatuses[i]; c.State.Waiting == nil || c.LastTerminationState.Terminated != nil {
			return true
		}
	}
	c := &pod.Spec.InitContainers[n-1]
	last := findStatus(s.InitContainerStatuses, c.Name)
	switch {
	case last == nil:
		return false
	case podutil.IsRestartableInitContainer(c):
		return last.State.Running != nil && last.Started != nil && *last.Started
	default:
		ended := lastTermination(last)
		return ended != nil && ended.ExitCode == 0
	}
}
