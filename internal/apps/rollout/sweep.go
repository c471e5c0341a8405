package rollout

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// A Sweeper deletes the pods and Jobs of an abandoned revision that block the present revision. A revision is
// abandoned when a later edit or a rollback has replaced its pod template. Without a sweep, a StatefulSet
// waits forever for a pod that is not ready, and a CronJob with the policy Forbid waits forever for a Job that
// cannot start. Deployments and DaemonSets replace such pods automatically, except with the strategy OnDelete.
//
// A Sweeper is not safe for concurrent use.
type Sweeper struct {
	Cluster *Cluster
	Log     *slog.Logger

	// replaced contains the pods that have been deleted during the rollouts in progress. Each is deleted only
	// once: a controller may create a pod with its earlier revision again, and that pod needs time to start.
	replaced map[replacement]bool
}

type replacement struct {
	set        types.UID
	generation int64
	pod        string
}

// Sweep runs once for the StatefulSets, DaemonSets and CronJobs in scope. All others behave as they do upstream. The
// value in scope is set if the workload has been rolled back. Sweep reports whether pods or Jobs of earlier revisions
// remain, so that it must run again.
func (sw *Sweeper) Sweep(ctx context.Context, s *Snapshot, scope map[manifest.Key]bool) (again bool, err error) {
	for key, isRolledBack := range scope {
		remains := false
		switch w := s.workloadOf(key); obj := w.object.(type) {
		case *appsv1.StatefulSet, *appsv1.DaemonSet:
			remains, err = sw.sweepPods(ctx, w, isRolledBack)
		case *batchv1.CronJob:
			remains, err = sw.sweepJobs(ctx, obj, s)
		}
		if err != nil {
			return true, err
		}
		again = again || remains
	}

	if !again {
		sw.replaced = nil
	}
	return again, nil
}

func (sw *Sweeper) sweepPods(ctx context.Context, w *workload, isRolledBack bool) (remain bool, _ error) {
	stuck, rolling := w.stuckPods(isRolledBack)
	for _, pod := range stuck {
		if err := sw.replace(ctx, w.object, pod); err != nil {
			return true, err
		}
	}
	return rolling, nil
}

// replace deletes a stuck pod, so that its controller creates it again from the present revision.
func (sw *Sweeper) replace(ctx context.Context, set metav1.Object, pod *v1.Pod) error {
	key := replacement{set: set.GetUID(), generation: set.GetGeneration(), pod: pod.Name}
	if sw.replaced[key] {
		return nil
	}

	err := sw.Cluster.Client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, ifUnchanged(pod))
	if hasChanged(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}

	sw.Log.Info("replacing a pod of an abandoned revision that is not ready", "pod", pod.Namespace+"/"+pod.Name)
	if sw.replaced == nil {
		sw.replaced = map[replacement]bool{}
	}
	sw.replaced[key] = true
	return nil
}

// sweepJobs deletes the unfinished Jobs that cannot start, if their CronJob has another template by now.
func (sw *Sweeper) sweepJobs(ctx context.Context, cronJob *batchv1.CronJob, s *Snapshot) (remain bool, _ error) {
	for _, w := range s.workloads {
		job, isJob := w.object.(*batchv1.Job)
		if !isJob || w.finished || !objectref.IsControlledBy(job, cronJob) || !isOutdated(job, cronJob) {
			continue
		}
		remain = true
		if !s.cannotStart(w) {
			continue
		}

		err := sw.Cluster.Client.BatchV1().Jobs(job.Namespace).Delete(ctx, job.Name, ifUnchanged(job))
		if hasChanged(err) {
			continue
		}
		if err != nil {
			return true, fmt.Errorf("delete Job %s/%s: %w", job.Namespace, job.Name, err)
		}
		sw.Log.Info("deleted a Job of an abandoned revision that cannot start", "name", job.Namespace+"/"+job.Name)
	}
	return remain, nil
}

// stuckPods returns the pods of earlier revisions that prevent a workload from rolling out the present
// revision. It also reports whether there are pods of earlier revisions at all. A pod that has been ready
// and is only recovering, as after a reboot, is left to the controller. If the owner replaces the pods, only a
// rollback does so for them, because a new template may migrate data.
func (w *workload) stuckPods(isRolledBack bool) (stuck []*v1.Pod, rolling bool) {
	_, isDaemonSet := w.object.(*appsv1.DaemonSet)
	switch {
	case w.manual && !isRolledBack, !w.manual && isDaemonSet:
		return nil, false
	case w.stale:
		return nil, true
	}
	for _, pod := range w.previous {
		isBroken := wasNeverReady(pod) || isLooping(pod)
		if isUnready(pod) && isBroken {
			stuck = append(stuck, pod)
		}
	}
	if w.manual {
		return stuck, slices.ContainsFunc(w.previous, isUnready) // Ready pods may stay for ever.
	}
	return stuck, len(w.previous) > 0
}

// cannotStart reports whether a Job is stuck before the start of its containers. It is false if a container
// runs or may be about to, so that a sweep never interrupts the work of a Job.
func (s *Snapshot) cannotStart(w *workload) bool {
	for _, pod := range w.current {
		alone := &workload{current: []*v1.Pod{pod}}
		mayStart := kubeworkload.IsActive(pod) && !s.symptomOf(alone).cannotStart()
		if hasRunningContainer(pod) || mayStart {
			return false
		}
	}
	return s.symptomOf(w).cannotStart()
}

// isOutdated reports whether a CronJob has another pod template than one of its Jobs.
func isOutdated(job *batchv1.Job, c *batchv1.CronJob) bool {
	return !equality.Semantic.DeepEqual(job.Spec.Template.Spec, c.Spec.JobTemplate.Spec.Template.Spec)
}

// ifUnchanged returns the options that delete an object only in the state in which it was read.
func ifUnchanged(obj metav1.Object) metav1.DeleteOptions {
	return metav1.DeleteOptions{
		Preconditions:     &metav1.Preconditions{UID: new(obj.GetUID()), ResourceVersion: new(obj.GetResourceVersion())},
		PropagationPolicy: new(metav1.DeletePropagationBackground),
	}
}

// hasChanged reports whether a deletion has failed because its object has changed since it was read. The
// next sweep reads the object again.
func hasChanged(err error) bool { return apierrors.IsConflict(err) || apierrors.IsNotFound(err) }
