package dashboard

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// outOfMemory is the text of the moment at which the OOM killer has ended a container.
const outOfMemory = "Out of memory"

// A moment is an entry of a pod's timeline, or an event.
type moment struct {
	Time   time.Time
	State  state
	Detail string
	// Count is how often an event has occurred. Time is then its last occurrence.
	Count int32
}

// timeline returns what happened to a pod, newest first. Its status has the last two runs of each
// container and the last change of readiness; pulls and probe results are known from events only.
func timeline(pod *v1.Pod, events []v1.Event) []moment {
	moments := []moment{{Time: pod.CreationTimestamp.Time, State: state{neutral, "Pod created"}}}
	labels := map[string]state{
		"Scheduled":      {neutral, "Scheduled"},
		reason.Pulling:   {neutral, "Pulling image"},
		reason.Pulled:    {neutral, "Image ready"},
		reason.Unhealthy: {warning, "Probe failed"},
		reason.Killing:   {warning, "Stopping"},
		reason.Evicted:   {bad, "Evicted"},
	}
	for _, m := range slices.Backward(eventMoments(events)) {
		if label, ok := labels[m.State.Text]; ok {
			m.State = label
			moments = append(moments, m)
		}
	}

	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		// RestartCount is the number of the container's current run, or of its last run while it waits.
		previous := s.RestartCount
		if s.State.Waiting == nil {
			previous--
		}
		moments = append(moments, runMoments(s.Name, previous, s.LastTerminationState)...)
		moments = append(moments, runMoments(s.Name, s.RestartCount, s.State)...)
	}

	for _, c := range pod.Status.Conditions {
		if c.Type == v1.PodReady && c.Status == v1.ConditionTrue {
			moments = append(moments, moment{Time: c.LastTransitionTime.Time, State: state{good, "Ready"}})
		} else if c.Type == v1.PodReady && pod.Status.Phase == v1.PodRunning {
			moments = append(moments, moment{Time: c.LastTransitionTime.Time, State: state{warning, "Not ready"}, Detail: c.Message})
		}
	}

	moments = slices.DeleteFunc(moments, func(m moment) bool { return m.Time.Unix() <= 0 })
	// Times are whole seconds, so the order above breaks ties.
	slices.SortStableFunc(moments, func(a, b moment) int { return cmp.Compare(a.Time.Unix(), b.Time.Unix()) })
	slices.Reverse(moments)
	return moments
}

// runMoments returns the start and the end of one run of a container. restarts is the number of restarts
// before that run.
func runMoments(container string, restarts int32, s v1.ContainerState) []moment {
	start := moment{State: state{good, "Started"}, Detail: container}
	if restarts > 0 {
		start.State = state{warning, "Restarted"}
		start.Detail = fmt.Sprintf("%s, restart %d", container, restarts)
	}

	switch {
	case s.Running != nil:
		start.Time = s.Running.StartedAt.Time
		return []moment{start}
	case s.Terminated == nil:
		return nil
	}

	start.Time = s.Terminated.StartedAt.Time
	end := moment{Time: s.Terminated.FinishedAt.Time, State: state{neutral, "Exited"}, Detail: fmt.Sprintf("%s, exit code %d", container, s.Terminated.ExitCode)}
	if s.Terminated.Reason == reason.OOMKilled {
		end.State = state{bad, outOfMemory}
	} else if s.Terminated.ExitCode != 0 {
		end.State = state{bad, "Failed"}
	}
	return []moment{start, end}
}

// eventMoments returns events, newest first.
func eventMoments(events []v1.Event) []moment {
	moments := make([]moment, 0, len(events))
	// The API lists events by name, and a name ends with the time of the event's creation.
	for _, e := range slices.Backward(events) {
		m := moment{Time: cmp.Or(e.LastTimestamp.Time, e.EventTime.Time), State: state{neutral, e.Reason}, Detail: e.Message, Count: e.Count}
		if e.Series != nil {
			m.Time = e.Series.LastObservedTime.Time
			m.Count = e.Series.Count
		}
		if e.Type == v1.EventTypeWarning {
			m.State.Level = warning
		}
		moments = append(moments, m)
	}
	slices.SortStableFunc(moments, func(a, b moment) int { return b.Time.Compare(a.Time) })
	return moments
}
