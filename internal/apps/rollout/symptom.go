package rollout

import (
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// eventLifetime is how long a warning event counts as evidence that a failure continues.
const eventLifetime = 2 * time.Minute

// symptomOf returns the worst symptom of the pods of a workload's present template.
func (s *Snapshot) symptomOf(w *workload) symptom {
	var worst *symptom
	_, mayRun := w.countWaitingForData()
	for _, pod := range w.current {
		if !isUnready(pod) {
			continue
		}
		if why := waitForData(pod); why != "" {
			if mayRun == 0 {
				return symptom{state: unplaced, pod: pod.Name, message: why}
			}
			continue
		}
		found := s.diagnose(pod)
		if cause := s.misplacement(pod); cause != "" {
			found.state = unplaced
			found.message = "a pod cannot be scheduled: " + cause
		}
		if worst == nil || found.state > worst.state {
			worst = &found
		}
	}

	if worst != nil {
		return *worst
	}

	if w.excluded {
		return symptom{state: unplaced, message: "it has no pod, because its nodeSelector, affinity, nodeName or tolerations exclude this node"}
	}
	if event := s.evidence.Warnings.Last(w.creator, s.now.Add(-eventLifetime), "FailedCreate"); event != nil {
		return symptom{state: unplaced, message: "a pod cannot be created: " + event.Message}
	}

	for _, pod := range w.current {
		if pod.Status.Phase == v1.PodFailed && len(runsOf(pod)) == 0 {
			return symptom{state: unplaced, pod: pod.Name, message: "the node rejects a pod: " + pod.Status.Message}
		}
	}
	return symptom{message: "its pods have not been replaced"}
}

// misplacement returns why no scheduler or kubelet acts on a pod, or "". The status of such a pod stays empty.
func (s *Snapshot) misplacement(pod *v1.Pod) string {
	spec := &pod.Spec
	isAssigned := func(node v1.Node) bool { return node.Name == spec.NodeName }
	isNodeUnknown := len(s.nodes) > 0 && !slices.ContainsFunc(s.nodes, isAssigned)
	awaitsOtherScheduler := spec.NodeName == "" && spec.SchedulerName != v1.DefaultSchedulerName
	isIgnored := len(pod.Status.Conditions) == 0 && s.now.Sub(pod.CreationTimestamp.Time) >= flickerTime
	switch {
	case spec.NodeName != "" && isNodeUnknown:
		return fmt.Sprintf("node %q does not exist", spec.NodeName)
	case awaitsOtherScheduler && isIgnored:
		return fmt.Sprintf("scheduler %q does not respond", spec.SchedulerName)
	default:
		return ""
	}
}

// waitForData returns why a pod waits for data that another workload writes, or "".
func waitForData(pod *v1.Pod) string {
	for _, status := range workloads.ContainerStatuses(pod) {
		if w := status.State.Waiting; w != nil && w.Reason == reason.DataInUse {
			return w.Message
		}
	}
	return ""
}

// countWaitingForData counts the active pods of the present template that wait for data, and the others.
func (w *workload) countWaitingForData() (waiting, others int32) {
	for _, pod := range w.current {
		switch {
		case !kubeworkload.IsActive(pod):
		case waitForData(pod) != "":
			waiting++
		default:
			others++
		}
	}
	return waiting, others
}

// waitsForData reports whether the present template has active pods, and all of them wait for data.
func (w *workload) waitsForData() bool {
	waiting, others := w.countWaitingForData()
	return waiting > 0 && others == 0
}

// noteDataWait records whether a workload waits for data, and reports whether such a wait has just ended.
func (m *Member) noteDataWait(w *workload) (hasEnded bool) {
	before := m.waitsForData
	m.waitsForData = w.waitsForData()
	return before && !m.waitsForData
}
