package rollout

import (
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

func containerKey(pod *v1.Pod, container string) string { return string(pod.UID) + "/" + container }

// starts returns how often each container of a workload has been started.
func (w *workload) starts() map[string]int32 {
	starts := map[string]int32{}
	for _, pod := range w.pods() {
		for _, status := range workloads.ContainerStatuses(pod) {
			if status.State.Waiting == nil || status.LastTerminationState.Terminated != nil {
				starts[containerKey(pod, status.Name)] = status.RestartCount + 1
			}
		}
	}
	return starts
}

// wasFailing reports whether a workload keeps crashing, or waits for data, in the version before the edit. A pod
// that was created during a pause is no evidence of that, because kubectl may have changed what it runs.
func (e Edit) wasFailing(w *workload, now time.Time) bool {
	predatesPause := func(pod *v1.Pod) bool {
		return e.PausedAt.IsZero() || pod.CreationTimestamp.Time.Before(e.PausedAt.Truncate(time.Second))
	}
	return slices.ContainsFunc(w.current, predatesPause) && (w.keepsCrashing(e.Since, now) || w.waitsForData())
}

// keepsCrashing reports whether all pods of a workload are in a crash loop, in runs that began after since.
func (w *workload) keepsCrashing(since, now time.Time) bool {
	loops := func(status *v1.ContainerStatus) bool {
		exit := status.LastTerminationState.Terminated
		if exit == nil || diagnosis.WasLost(exit) {
			return false
		}
		began := exit.StartedAt.Time
		if diagnosis.NeverStarted(exit) {
			began = exit.FinishedAt.Time
		}
		if began.Before(since) {
			return false
		}
		if running := status.State.Running; running != nil {
			// A container that has only just started may be between two crashes.
			wasBrief := exit.FinishedAt.Sub(began) < flickerTime
			return status.RestartCount > 1 && wasBrief && now.Sub(running.StartedAt.Time) < flickerTime
		}
		return status.RestartCount > 0 && diagnosis.Container(status).Exit != nil
	}
	mayWork := func(pod *v1.Pod) bool {
		return kubeworkload.IsActive(pod) && !slices.ContainsFunc(workloads.ContainerStatuses(pod), loops)
	}
	return slices.ContainsFunc(w.current, kubeworkload.IsActive) && !slices.ContainsFunc(w.pods(), mayWork)
}

// FailedBefore reports whether the workload that has failed the trial was failing before the edit too.
func (t *Trial) FailedBefore() bool {
	if t.Failure == nil {
		return false
	}
	m := t.find(t.Failure.Object)
	return m != nil && m.WasFailing
}
