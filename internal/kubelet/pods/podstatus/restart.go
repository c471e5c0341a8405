package podstatus

import (
	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// Upstream's reason and messages for the restart rule RestartAllContainers.
const (
	restartingReason  = "RestartAllContainersStarted"
	restartingMessage = "container exited with restart policy rule"
	resetMessage      = "The container is removed because RestartAllContainers in place"
)

// restartsAll reports whether all of the pod's containers are being restarted: the previous status
// says so, or a container's exit matches such a rule.
func restartsAll(in *Input) bool {
	if !podutil.AllContainersCouldRestart(&in.Pod.Spec) {
		return false
	}
	if isTrue(&in.Previous, v1.AllContainersRestarting) {
		return true
	}
	for _, c := range criconfig.Containers(in.Pod) {
		if last := in.Observed.Container(c.Name); last != nil && last.State == observed.Exited && criconfig.RestartsAll(c, last.ExitCode) {
			return true
		}
	}
	return false
}

// restartingConditions returns the AllContainersRestarting condition, or nothing for a pod without such a
// rule.
func restartingConditions(s *v1.PodStatus, in *Input) []v1.PodCondition {
	if !podutil.AllContainersCouldRestart(&in.Pod.Spec) {
		return nil
	}
	c := v1.PodCondition{Type: v1.AllContainersRestarting, Status: v1.ConditionFalse}
	switch {
	case s.Phase == v1.PodSucceeded:
		c.Reason = podCompleted
	case s.Phase == v1.PodFailed:
		c.Reason = podFailed
	case restartsAll(in) && !allContainersRemoved(in):
		c.Status = v1.ConditionTrue
		c.Reason = restartingReason
		c.Message = restartingMessage
	}
	return []v1.PodCondition{c}
}

// allContainersRemoved reports whether the runtime has none of the pod's containers.
func allContainersRemoved(in *Input) bool {
	for _, c := range criconfig.Containers(in.Pod) {
		if in.Observed.Container(c.Name) != nil {
			return false
		}
	}
	return true
}

// reset returns the status of a container that was removed in order to restart with all the others.
func (c *containerInput) reset() v1.ContainerStatus {
	return v1.ContainerStatus{
		Name: c.spec.Name, Image: c.spec.Image, VolumeMounts: volumeMounts(c.spec, nil),
		State: v1.ContainerState{Waiting: &v1.ContainerStateWaiting{Reason: reason.RestartingAllContainers, Message: resetMessage}},
		LastTerminationState: v1.ContainerState{Terminated: &v1.ContainerStateTerminated{
			Reason: reason.RestartingAllContainers, Message: resetMessage, ExitCode: lostExitCode,
		}},
		RestartCount: c.old.RestartCount + 1,
	}
}

func isTrue(s *v1.PodStatus, kind v1.PodConditionType) bool {
	_, c := podutil.GetPodCondition(s, kind)
	return c != nil && c.Status == v1.ConditionTrue
}
