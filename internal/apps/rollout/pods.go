package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/diagnosis"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A state says how a pod that is not ready is doing. A greater value is worse.
type state int

const (
	// starting means that nothing has failed.
	starting state = iota
	// unplaced means that the pod does not fit on the node, or that the API rejects it. The end of another
	// pod may resolve that.
	unplaced
	// blocked means that a container cannot be created.
	blocked
	// crashed means that a container is down after an exit.
	crashed
)

// A symptom is the state of a pod that is not ready, with its cause. The message never quotes a
// container's output, because it may be sent off the host.
type symptom struct {
	state   state
	message string
	// lastRun replaces the message of a crash for a pod that does not run again.
	lastRun string
	pod     string
	log     health.Log

	// runs is how often a container that is down has been started, and lastStart is when a crashed run began.
	runs      int32
	lastStart time.Time
	// container is a key of [Member.Starts].
	container string
}

// cannotStart reports whether the pod is stuck before the start of one of its containers.
func (s symptom) cannotStart() bool { return s.state == unplaced || s.state == blocked }

// diagnose returns why a pod is not ready.
func diagnose(pod *v1.Pod) symptom {
	found := symptom{message: "a pod is still starting", pod: pod.Name}
	if c := condition(pod, v1.PodScheduled); c.Status == v1.ConditionFalse && c.Reason == v1.PodReasonUnschedulable {
		found.message = "a pod cannot be scheduled: " + c.Message
		// A volume or a device may take long to provision.
		if !unschedulable.Parse(c.Message).Has(unschedulable.ClaimUnbound, unschedulable.NoDevices) {
			found.state = unplaced
		}
		return found
	}

	for _, status := range containerStatuses(pod) {
		if s := diagnoseContainer(&status); s.state != starting {
			s.pod = pod.Name
			s.container = containerKey(pod, status.Name)
			if mayFailProbe(pod, &status) {
				const guess = ", probably because its liveness or startup probe fails"
				s.message += guess
				s.lastRun += guess
			}
			return s
		}
		runsUnready := status.State.Running != nil && !status.Ready
		if runsUnready && found.log.Container == "" {
			found.message = "container " + status.Name + " runs, but is not ready"
			found.log = health.Log{Container: status.Name}
		}
	}
	return found
}

func diagnoseContainer(s *v1.ContainerStatus) symptom {
	finding := diagnosis.Container(s)
	if finding.Kind == diagnosis.None {
		return symptom{}
	}
	if finding.Kind != diagnosis.Crashed {
		found := symptom{state: blocked, message: fmt.Sprintf("container %s cannot start: %s", s.Name, finding.Cause)}
		if finding.Exit != nil {
			found.runs = s.RestartCount + 1
		}
		return found
	}

	exit := finding.Exit
	found := symptom{
		state: crashed, runs: s.RestartCount + 1, lastStart: exit.StartedAt.Time,
		message: fmt.Sprintf("container %s keeps exiting with code %d", s.Name, exit.ExitCode),
		lastRun: fmt.Sprintf("container %s has exited with code %d", s.Name, exit.ExitCode),
		log:     health.Log{Container: s.Name, Previous: s.State.Terminated == nil},
	}
	if exit.Reason == reason.OOMKilled {
		found.message = "container " + s.Name + " keeps running out of memory"
		found.lastRun = found.message
	}
	return found
}

// mayFailProbe reports whether a container that is down may have been stopped because of a probe. Its status does not say so.
func mayFailProbe(pod *v1.Pod, s *v1.ContainerStatus) bool {
	const bySIGKILL, bySIGTERM = 137, 143
	exit := diagnosis.Container(s).Exit
	wasStopped := exit != nil && exit.Reason != reason.OOMKilled && slices.Contains([]int32{0, bySIGKILL, bySIGTERM}, exit.ExitCode)
	return wasStopped && slices.ContainsFunc(pod.Spec.Containers, func(c v1.Container) bool {
		return c.Name == s.Name && (c.LivenessProbe != nil || c.StartupProbe != nil)
	})
}

// hasRestartedAfterCrash reports whether the previous run of one of a pod's containers has crashed since a time.
func hasRestartedAfterCrash(pod *v1.Pod, since time.Time) bool {
	for _, status := range containerStatuses(pod) {
		exit := status.LastTerminationState.Terminated
		if exit != nil && !diagnosis.WasLost(exit) && !exit.FinishedAt.Time.Before(since) {
			return true
		}
	}
	return false
}

// runsOf returns the IDs of the containers of a pod whose process has started.
func runsOf(pod *v1.Pod) []string {
	var ids []string
	for _, s := range containerStatuses(pod) {
		if s.State.Running != nil {
			ids = append(ids, s.ContainerID)
		}
		for _, exit := range []*v1.ContainerStateTerminated{s.State.Terminated, s.LastTerminationState.Terminated} {
			if exit != nil && !diagnosis.NeverStarted(exit) {
				ids = append(ids, cmp.Or(exit.ContainerID, s.ContainerID))
			}
		}
	}
	return ids
}

func hasRunningContainer(pod *v1.Pod) bool {
	return slices.ContainsFunc(containerStatuses(pod), func(s v1.ContainerStatus) bool { return s.State.Running != nil })
}

func containerStatuses(pod *v1.Pod) []v1.ContainerStatus {
	return slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
}

// condition returns a condition of a pod, or zero.
func condition(pod *v1.Pod, kind v1.PodConditionType) v1.PodCondition {
	_, c := podutil.GetPodCondition(&pod.Status, kind)
	return ptr.Deref(c, v1.PodCondition{})
}

func isReady(pod *v1.Pod) bool { return kubeworkload.IsActive(pod) && podutil.IsPodReady(pod) }

// isUnready reports whether a pod should be ready, and is not.
func isUnready(pod *v1.Pod) bool { return kubeworkload.IsActive(pod) && !isReady(pod) }

// wasNeverReady reports whether a pod's Ready condition has been false since the pod started.
func wasNeverReady(pod *v1.Pod) bool {
	const slack = 2 * time.Second // both times are rounded to seconds
	if isReady(pod) {
		return false
	}
	start := pod.Status.StartTime
	if start == nil {
		return true
	}
	unreadySince := condition(pod, v1.PodReady).LastTransitionTime.Time
	return !unreadySince.After(start.Add(slack))
}

// isStopping reports whether a deleted pod is within its grace period.
func isStopping(pod *v1.Pod, now time.Time) bool {
	return pod.DeletionTimestamp != nil && now.Before(pod.DeletionTimestamp.Time)
}

// CountReady returns the number of ready pods.
func CountReady(pods []*v1.Pod) int32 {
	var n int32
	for _, pod := range pods {
		if isReady(pod) {
			n++
		}
	}
	return n
}

func countActive(pods []*v1.Pod) int32 {
	return int32(len(slices.DeleteFunc(slices.Clone(pods), func(pod *v1.Pod) bool { return !kubeworkload.IsActive(pod) })))
}

// isLooping reports whether a pod cannot start, or is in the backoff after a crash.
func isLooping(pod *v1.Pod) bool {
	s := diagnose(pod)
	isBackingOff := s.state == crashed && s.log.Previous
	return s.cannotStart() || isBackingOff
}

func restartsOf(pod *v1.Pod) int32 {
	var n int32
	for _, status := range containerStatuses(pod) {
		n += status.RestartCount
	}
	return n
}
