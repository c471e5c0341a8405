package journal

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

const (
	// startAllowance is how long a container may be unready before its log is worth retaining.
	startAllowance = 10 * time.Second
	// signalBase plus a signal's number is the exit code of a process that the signal has killed.
	signalBase = 128
	killedCode = signalBase + int32(syscall.SIGKILL)
	// unknownCode is the exit code that containerd reports for a process whose shim is gone.
	unknownCode = 255
	// sandboxLag is how long a runtime may take to report the end of a sandbox after that of its containers.
	sandboxLag = 30 * time.Second
)

// An ending is how a run has ended.
type ending struct {
	by Ender
	// note is the message of an eviction, or why the log of a requested stop is retained.
	note string
}

// ordinary is the ending of a run that leaves no record.
var ordinary = ending{by: Request}

// unfinished is the ending of a task whose work a requested stop has cut short.
var unfinished = ending{Request, "was stopped before it finished"}

// A stop is an ending that the kubelet has announced.
type stop struct {
	ending
	at time.Time
}

// classify returns how an exited container has ended.
func classify(pod *v1.Pod, c *observed.ContainerStatus, r *run, sandboxRuns, outOfMemory bool) ending {
	spec := regular(pod, c.Name)
	serves := spec != nil && podutil.ContainerShouldRestart(*spec, pod.Spec, 0)

	switch {
	case slices.ContainsFunc(pod.Spec.EphemeralContainers, func(e v1.EphemeralContainer) bool { return e.Name == c.Name }):
		return ordinary // The exit code of a debugging shell says nothing about the workload.
	case r.stop != nil && !c.FinishedAt.Before(r.stop.at):
		return r.stop.ending
	case c.Interrupted && spec != nil && !serves:
		return unfinished
	case c.Interrupted:
		return ordinary
	case outOfMemory:
		return ending{by: Kernel}
	case deletedBefore(pod, c.FinishedAt), c.ExitCode == 0 && !serves:
		return ordinary
	case !sandboxRuns && !r.watched:
		// The node was stopped, or the host has rebooted.
		if spec != nil && !serves {
			return unfinished
		}
		return ordinary
	case !sandboxRuns && (r.stop == nil || r.stop.by == Sandbox):
		return ending{by: Sandbox}
	case c.StartedAt.IsZero():
		return ending{by: Runtime}
	case c.ExitCode == killedCode:
		return ending{by: Signal}
	default:
		return ending{by: Itself}
	}
}

// timedOut reports whether the runtime has killed a container at the end of a requested stop.
func timedOut(c *observed.ContainerStatus, r *run, end ending) bool {
	return end.by == Request && c.ExitCode == killedCode && !r.killAt.IsZero() && !c.FinishedAt.Before(r.killAt)
}

// isInStatus reports whether a pod's status in the API shows the exit of a container.
func isInStatus(pod *v1.Pod, containerID string) bool {
	isExit := func(t *v1.ContainerStateTerminated) bool {
		return t != nil && strings.HasSuffix(t.ContainerID, "://"+containerID)
	}
	return slices.ContainsFunc(slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses), func(s v1.ContainerStatus) bool {
		return isExit(s.State.Terminated) || isExit(s.LastTerminationState.Terminated)
	})
}

// mayPrecedeSandbox reports whether an exit could be the first sign of a sandbox's death. The runtime then makes
// up an exit code that a process could have too.
func mayPrecedeSandbox(c *observed.ContainerStatus, end ending) bool {
	return end.by == Signal || end.by == Itself && c.ExitCode == unknownCode
}

// deletedBefore reports whether a pod's deletion was requested before t.
func deletedBefore(pod *v1.Pod, t time.Time) bool {
	grace := time.Duration(ptr.Deref(pod.DeletionGracePeriodSeconds, 0)) * time.Second
	return pod.DeletionTimestamp != nil && pod.DeletionTimestamp.Add(-grace).Before(t)
}

// termination returns the ending of a running container whose pod the kubelet stops.
func termination(pod *v1.Pod, c *observed.ContainerStatus, reported v1.PodStatus, now time.Time) ending {
	statuses := slices.Concat(reported.InitContainerStatuses, reported.ContainerStatuses)
	unready := slices.ContainsFunc(statuses, func(s v1.ContainerStatus) bool { return s.Name == c.Name && !s.Ready })
	preempted := slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool {
		return c.Type == v1.DisruptionTarget && c.Status == v1.ConditionTrue && c.Reason == v1.PodReasonPreemptionByScheduler
	})
	controller := metav1.GetControllerOfNoCopy(pod)
	switch {
	case reported.Reason == reason.Terminated: // the host is shutting down
		return ordinary
	case reported.Reason == reason.Evicted, reported.Reason == reason.Preempting:
		return ending{Eviction, reported.Message}
	case preempted:
		return ending{Eviction, "a pod of higher priority needed its place"}
	case reported.Reason == reason.DeadlineExceeded:
		return ending{by: Deadline}
	case controller != nil && controller.Kind == "Job" && regular(pod, c.Name) != nil: // a Job deletes its pods at its deadline
		return unfinished
	case unready && now.Sub(c.StartedAt) >= startAllowance:
		return ending{Request, "was not ready"}
	default:
		return ordinary
	}
}

// regular returns the container of that name in spec.containers, or nil.
func regular(pod *v1.Pod, name string) *v1.Container {
	if i := slices.IndexFunc(pod.Spec.Containers, func(c v1.Container) bool { return c.Name == name }); i >= 0 {
		return &pod.Spec.Containers[i]
	}
	return nil
}

// describe returns the [Exit.Cause] of an ending.
func (e ending) describe(code int32) string {
	switch e.by {
	case Request:
		return e.note
	case Kernel:
		return "ran out of memory"
	case LivenessProbe:
		return "was killed because its liveness probe failed"
	case StartupProbe:
		return "was killed because its startup probe failed"
	case PostStartHook:
		return "was killed because its postStart hook failed"
	case Eviction:
		return "was evicted"
	case Deadline:
		return "exceeded its deadline"
	case Sandbox:
		return "ended because its pod's sandbox died"
	case Runtime:
		return "could not be started"
	case StopTimeout:
		return "was killed because it did not stop within its grace period"
	default:
		return "exited with " + describeCode(code)
	}
}

func describeCode(code int32) string {
	if signal := signalOf(code); signal != "" {
		return fmt.Sprintf("code %d (%s)", code, signal)
	}
	return fmt.Sprintf("code %d", code)
}

// NamesExitCode reports whether the [Exit.Cause] of such an ending has the exit code.
func (by Ender) NamesExitCode() bool { return by == Itself || by == Signal }

// signalOf returns the name of the signal that an exit code stands for, or "".
func signalOf(code int32) string { return unix.SignalName(syscall.Signal(code - signalBase)) }
