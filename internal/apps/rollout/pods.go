package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"
	podutil "k8s.io/kubernetes/pkg/api/v1/pod"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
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
func (s *Snapshot) diagnose(pod *v1.Pod) symptom {
	return newSymptom(pod, s.evidence.Pod(pod, s.now.Add(-eventLifetime)))
}

// symptomInStatus returns what the status of a pod shows without other evidence.
func symptomInStatus(pod *v1.Pod) symptom {
	return newSymptom(pod, diagnosis.Evidence{}.Pod(pod, time.Time{}))
}

func newSymptom(pod *v1.Pod, f diagnosis.PodFinding) symptom {
	found := symptom{message: f.Cause, lastRun: f.Cause, pod: pod.Name, log: f.Log}
	if f.Exit != nil {
		found.container = containerKey(pod, f.Container.Name)
		found.runs = f.Container.RestartCount + 1
	}

	switch f.Kind {
	case diagnosis.None:
	case diagnosis.Unschedulable:
		// A volume or a device may take long to provision.
		if !unschedulable.Parse(workloads.Condition(pod, v1.PodScheduled).Message).Has(unschedulable.ClaimUnbound, unschedulable.NoDevices) {
			found.state = unplaced
		}
	case diagnosis.NoImage, diagnosis.CannotStart:
		found.state = blocked
	case diagnosis.Crashed:
		found.state = crashed
		found.lastStart = f.Exit.StartedAt.Time
		if f.Ending.By == journal.Itself {
			found.message = fmt.Sprintf("container %s keeps exiting with code %d", f.Container.Name, f.Exit.ExitCode)
		}
	}
	return found
}

// hasRestartedAfterCrash reports whether the previous run of one of a pod's containers has crashed since a time.
func hasRestartedAfterCrash(pod *v1.Pod, since time.Time) bool {
	for _, status := range workloads.ContainerStatuses(pod) {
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
	for _, s := range workloads.ContainerStatuses(pod) {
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
	return slices.ContainsFunc(workloads.ContainerStatuses(pod), func(s *v1.ContainerStatus) bool { return s.State.Running != nil })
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
	unreadySince := workloads.Condition(pod, v1.PodReady).LastTransitionTime.Time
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
	s := symptomInStatus(pod)
	isBackingOff := s.state == crashed && s.log.Previous
	return s.cannotStart() || isBackingOff
}

func restartsOf(pod *v1.Pod) int32 {
	var n int32
	for _, status := range workloads.ContainerStatuses(pod) {
		n += status.RestartCount
	}
	return n
}
