package rollout

import (
	"context"
	"slices"
	"time"

	v1 "k8s.io/api/core/v1"

	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Task is the state of a Job or a Pod that runs to its end, such as the hook of a chart.
type Task struct {
	Created time.Time
	// Working is set while a container runs, or may be about to.
	Working bool
	// Failure says why the task has not succeeded. It is nil after a success, and if the cause is unknown.
	Failure *Failure
}

// InspectTask returns the state of a Job or a Pod, which is zero if the object does not exist.
func (c *Cluster) InspectTask(ctx context.Context, object health.Object) (Task, error) {
	s, err := c.Snapshot(ctx)
	if err != nil {
		return Task{}, err
	}

	var task Task
	i := slices.IndexFunc(s.pods, func(pod *v1.Pod) bool { return health.Pod(pod.Namespace, pod.Name) == object })
	if job := s.workloads[object]; job != nil {
		task = s.taskOf(job, job.created)
		task.Working = !job.finished && !s.cannotStart(job)
	} else if i >= 0 {
		pod := s.pods[i]
		w := &workload{current: []*v1.Pod{pod}}
		task = s.taskOf(w, pod.CreationTimestamp.Time)
		task.Working = kubeworkload.IsActive(pod) && !s.symptomOf(w).cannotStart()
	}

	if f := task.Failure; f != nil {
		f.Object = object
		if f.Log.Container != "" {
			f.Log.Tail = c.LogTail(ctx, health.Problem{Object: object, Pod: f.Pod, Log: f.Log})
		}
	}
	return task, nil
}

// taskOf derives the state of a task from its newest pod.
func (s *Snapshot) taskOf(w *workload, created time.Time) Task {
	task := Task{Created: created}
	if len(w.current) == 0 {
		if found := s.symptomOf(w); found.cannotStart() {
			task.Failure = &Failure{Message: found.message}
		}
		return task
	}

	pod := slices.MaxFunc(w.current, func(a, b *v1.Pod) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	found := s.diagnose(pod)
	switch {
	case pod.Status.Phase == v1.PodSucceeded:
		return task
	case found.state == crashed:
		found.message = found.lastRun
	case hasRunningContainer(pod):
		found.message = "it is still running"
	case kubeworkload.IsActive(pod):
		found = s.symptomOf(&workload{current: []*v1.Pod{pod}})
	}
	task.Failure = &Failure{Message: found.message, Pod: pod.Name, Log: found.log}
	return task
}
