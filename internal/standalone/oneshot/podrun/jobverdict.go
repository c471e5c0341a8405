package podrun

import (
	"fmt"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// jobHistory accumulates what a Job's pods contribute to its outcome. The zero
// value is an empty history.
type jobHistory struct {
	scheduled bool // a pod has been bound to the node

	// The most recent failure; code is 0 if there was none.
	failedAt time.Time
	code     int
	message  string
}

// add records a pod's status. It returns a decided verdict only if the pod cannot start. The run then
// ends early, because the Job controller would wait or retry for a long time.
func (h *jobHistory) add(pod *v1.Pod) verdict {
	h.scheduled = h.scheduled || pod.Spec.NodeName != ""
	// The exit code of a container that the controller stops is not a cause.
	deleting := pod.DeletionTimestamp != nil
	for _, c := range statuses(pod) {
		attempts := []*v1.ContainerStateTerminated{c.LastTerminationState.Terminated}
		if !deleting && pod.Spec.RestartPolicy == v1.RestartPolicyOnFailure {
			attempts = append(attempts, c.State.Terminated)
		}
		for _, t := range attempts {
			if t != nil && t.ExitCode != 0 && !isSidecar(pod, c.Name) {
				h.record(pod, t.FinishedAt.Time, int(t.ExitCode), describeExit(c.Name, t))
			}
		}
	}
	if deleting {
		return verdict{}
	}
	v := evaluate(pod)
	first := firstFailure(pod)
	failedToStart := first != nil && diagnosis.NeverStarted(first.State.Terminated)
	awaitsScheduling := !v.terminated && v.code == CodeRejected && pod.Spec.NodeName == ""
	switch {
	case !v.decided || v.code == 0:
		return verdict{}
	case awaitsScheduling && h.scheduled:
		// Another pod of the Job has fit on the node, so this pod only waits for the other pods' resources.
		return verdict{}
	case !v.terminated, failedToStart:
		return v
	case first != nil:
		h.record(pod, first.State.Terminated.FinishedAt.Time, v.code, v.message)
	default:
		h.record(pod, pod.CreationTimestamp.Time, v.code, v.message)
	}
	return verdict{}
}

// record stores a failure, unless a more recent failure is stored already.
func (h *jobHistory) record(pod *v1.Pod, at time.Time, code int, message string) {
	if !at.Before(h.failedAt) {
		h.failedAt = at
		h.code = code
		h.message = fmt.Sprintf("pod %s: %s", name(pod), message)
	}
}

// evaluate returns a Job's outcome. A Job that failed because of its pods has the
// exit code of the most recent failure. The controller sets either final condition
// only after all pods have terminated.
func (h *jobHistory) evaluate(job *batchv1.Job) verdict {
	for _, c := range job.Status.Conditions {
		why := strings.TrimSuffix(c.Reason+": "+c.Message, ": ")
		switch {
		case c.Status != v1.ConditionTrue:
		case c.Type == batchv1.JobComplete:
			return verdict{decided: true, terminated: true}
		case c.Type != batchv1.JobFailed:
		case c.Reason == batchv1.JobReasonDeadlineExceeded:
			return verdict{decided: true, terminated: true, code: CodeTimeout, message: why}
		case h.code == 0: // its pods were deleted or preempted
			return verdict{decided: true, terminated: true, code: CodeRejected, message: why}
		default:
			return verdict{decided: true, terminated: true, code: h.code, message: why + "; " + h.message}
		}
	}
	return verdict{}
}
