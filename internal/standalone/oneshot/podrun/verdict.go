package podrun

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// A verdict is the outcome of a run, as far as a pod's status determines it.
type verdict struct {
	decided    bool // false while the outcome is open
	terminated bool // no container is running
	code       int  // the run's exit code
	message    string
}

func (v verdict) err(pod *v1.Pod) error {
	if v.code == 0 {
		return nil
	}
	return failf(v.code, "pod %s: %s", name(pod), v.message)
}

// evaluate returns a pod's outcome as soon as its status shows one.
func evaluate(pod *v1.Pod) verdict {
	switch pod.Status.Phase {
	case v1.PodSucceeded:
		return verdict{decided: true, terminated: true}
	case v1.PodFailed:
		code, message := failureOf(pod)
		return verdict{decided: true, terminated: true, code: code, message: message}
	default:
	}
	if pod.Status.Reason == reason.UnsupportedField {
		return verdict{decided: true, code: CodeRejected, message: pod.Status.Reason + ": " + pod.Status.Message}
	}
	scheduled := workloads.Condition(pod, v1.PodScheduled)
	if scheduled.Status == v1.ConditionFalse && scheduled.Reason == v1.PodReasonUnschedulable && !mayBecomeSchedulable(pod, scheduled.Message) {
		return verdict{decided: true, code: CodeRejected, message: "cannot be scheduled: " + scheduled.Message}
	}
	for _, c := range statuses(pod) {
		if code, message := startFailure(c); code != 0 {
			return verdict{decided: true, code: code, message: fmt.Sprintf("container %s: %s", c.Name, message)}
		}
	}
	return verdict{}
}

// mayBecomeSchedulable reports whether an unscheduled pod is only waiting: for the pods that it preempts to
// stop, for its devices, or for a claim to be created or bound. message is the scheduler's message.
// [checkClaims] detects the volume claims that will never be bound.
func mayBecomeSchedulable(pod *v1.Pod, message string) bool {
	return pod.Status.NominatedNodeName != "" ||
		unschedulable.Parse(message).Has(unschedulable.ResourceClaimCreating, unschedulable.ClaimMissing, unschedulable.ClaimUnbound)
}

// startFailure returns the exit code and the cause if a container cannot start, and otherwise code 0.
// The kubelet would retry, but the user of a one-shot run wants to know at once.
func startFailure(c v1.ContainerStatus) (code int, message string) {
	switch finding := diagnosis.Container(&c); {
	case finding.Kind == diagnosis.NoImage:
		return CodeImage, fmt.Sprintf("image %s: %s", c.Image, describeWait(c.State.Waiting))
	case finding.Kind != diagnosis.CannotStart:
		return 0, ""
	case finding.Exit != nil:
		return CodeStart, "could not be started: " + finding.Cause
	default:
		return CodeStart, describeWait(c.State.Waiting)
	}
}

func describeWait(w *v1.ContainerStateWaiting) string {
	return strings.TrimSuffix(w.Reason+": "+w.Message, ": ")
}

// failureOf returns the exit code and the cause for a pod in the phase Failed. If a container has failed,
// they come from the container that failed first.
func failureOf(pod *v1.Pod) (code int, message string) {
	why := strings.TrimSuffix(pod.Status.Reason+": "+pod.Status.Message, ": ")
	switch pod.Status.Reason {
	case "":
	case "DeadlineExceeded":
		return CodeTimeout, why
	default:
		return CodeRejected, why
	}
	first := firstFailure(pod)
	if first == nil {
		return CodeRejected, cmp.Or(why, "failed, and no container status gives a reason")
	}
	t := first.State.Terminated
	if diagnosis.NeverStarted(t) {
		return startFailure(*first)
	}
	return int(t.ExitCode), describeExit(first.Name, t)
}

func describeExit(container string, t *v1.ContainerStateTerminated) string {
	message := fmt.Sprintf("container %s exited with code %d", container, t.ExitCode)
	if t.Reason != "" && t.Reason != reason.Error {
		message += ", " + t.Reason
	}
	if t.Message != "" {
		message += ": " + strings.TrimSpace(t.Message)
	}
	return message
}

// firstFailure returns the container that failed first. The exit code of a sidecar
// does not count.
func firstFailure(pod *v1.Pod) *v1.ContainerStatus {
	var first *v1.ContainerStatus
	for _, c := range statuses(pod) {
		t := c.State.Terminated
		if t == nil || t.ExitCode == 0 || isSidecar(pod, c.Name) {
			continue
		}
		if first == nil || t.FinishedAt.Time.Before(first.State.Terminated.FinishedAt.Time) {
			first = &c
		}
	}
	return first
}

func isSidecar(pod *v1.Pod, container string) bool {
	return slices.ContainsFunc(pod.Spec.InitContainers, func(c v1.Container) bool {
		return c.Name == container && c.RestartPolicy != nil && *c.RestartPolicy == v1.ContainerRestartPolicyAlways
	})
}

// statuses returns the statuses of all containers, in start order.
func statuses(pod *v1.Pod) []v1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

// describeEvent returns an event as a progress message, or "" if the event is not worth reporting.
func describeEvent(e *v1.Event) string {
	switch {
	case e.Reason == reason.Pulling:
		return e.Message
	case e.Reason == reason.Failed, e.Reason == reason.ContainerFailed: // the status reports it too
	case e.Type == v1.EventTypeWarning:
		return e.Reason + ": " + e.Message
	}
	return ""
}

// permanentError returns an error for an event that will not resolve by itself: everything
// that the pod needs was created before the pod.
func permanentError(e *v1.Event) error {
	if e.Type == v1.EventTypeWarning && e.Reason == reason.FailedMount && reason.MountAwaitsOwner(e.Message) {
		return failf(CodeStart, "pod %s/%s: %s: %s", e.InvolvedObject.Namespace, e.InvolvedObject.Name, e.Reason, e.Message)
	}
	return nil
}
