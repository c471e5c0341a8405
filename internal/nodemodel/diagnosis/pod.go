package diagnosis

import (
	"cmp"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A PodFinding says why a pod is not ready.
type PodFinding struct {
	// Kind is None if nothing has failed for certain.
	Kind Kind
	// Cause is one line, which never quotes a container's output.
	Cause string
	// Log is the output that may say more.
	Log health.Log

	// Container is the container that is down, or nil. If it has had a run, Exit and Ending describe that.
	Container *v1.ContainerStatus
	Exit      *v1.ContainerStateTerminated
	Ending    Ending
}

// Pod diagnoses a pod that is not ready. Warnings from before since do not count.
func (e Evidence) Pod(pod *v1.Pod, since time.Time) PodFinding {
	if c := workloads.Condition(pod, v1.PodScheduled); c.Status == v1.ConditionFalse && c.Reason == v1.PodReasonUnschedulable {
		return PodFinding{Kind: Unschedulable, Cause: "a pod cannot be scheduled: " + c.Message}
	}
	for _, s := range workloads.ContainerStatuses(pod) {
		switch f := Container(s); f.Kind {
		case None:
		case Crashed:
			end := e.Ending(pod, s.Name, f.Exit)
			return PodFinding{Kind: Crashed, Cause: end.Cause, Log: LogOf(s), Container: s, Exit: f.Exit, Ending: end}
		default:
			return PodFinding{Kind: f.Kind, Cause: "container " + s.Name + " cannot start: " + f.Cause, Container: s, Exit: f.Exit}
		}
	}

	hasSandbox := workloads.Condition(pod, v1.PodReadyToStartContainers).Status == v1.ConditionTrue
	if event := e.Warnings.Last(Subject(pod), since, reason.FailedMount, reason.FailedCreatePodSandBox); event != nil && !hasSandbox {
		return PodFinding{Kind: CannotStart, Cause: "a pod cannot start: " + event.Message}
	}
	return e.unreadyPod(pod, since)
}

// unreadyPod says what a pod waits for if nothing of it is down.
func (e Evidence) unreadyPod(pod *v1.Pod, since time.Time) PodFinding {
	const starting = "a pod is still starting"
	statuses := workloads.ContainerStatuses(pod)
	f := PodFinding{Cause: starting}
	if i := slices.IndexFunc(statuses, func(s *v1.ContainerStatus) bool { return s.State.Running != nil && !s.Ready }); i >= 0 {
		f = PodFinding{Cause: "container " + statuses[i].Name + " runs, but is not ready", Log: health.Log{Container: statuses[i].Name}}
	} else if !slices.ContainsFunc(statuses, func(s *v1.ContainerStatus) bool { return s.State.Waiting != nil }) {
		f.Cause = cmp.Or(workloads.Condition(pod, v1.PodReady).Message, starting) // The message names a readiness gate.
	}

	event := e.Warnings.Last(Subject(pod), since, reason.Unhealthy, reason.FailedMount, reason.NetworkNotReady)
	switch initContainer := runningInitContainer(pod); {
	case initContainer != "":
		f.Cause = "init container " + initContainer + " has not finished"
	case event == nil:
	case event.Reason == reason.Unhealthy:
		f.Cause = "the " + reason.ProbeIn(event.Message) + " probe fails" // the event may quote the probe's output
	default:
		f.Cause = event.Message
	}
	return f
}

// runningInitContainer returns the name of the init container that a pod waits for, or "". A pod does not
// wait for a sidecar to finish.
func runningInitContainer(pod *v1.Pod) string {
	for _, c := range pod.Spec.InitContainers {
		isRunning := slices.ContainsFunc(pod.Status.InitContainerStatuses, func(s v1.ContainerStatus) bool {
			return s.Name == c.Name && s.State.Running != nil
		})
		if isRunning && !podutil.IsRestartableInitContainer(&c) {
			return c.Name
		}
	}
	return ""
}

// LogOf refers to the log of a container's last completed run, if that run started.
func LogOf(s *v1.ContainerStatus) health.Log {
	if exit := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); NeverStarted(exit) {
		return health.Log{}
	}
	return health.Log{Container: s.Name, Previous: s.State.Terminated == nil}
}
