package rollout

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// A Sweeper deletes the pods and Jobs of an abandoned revision that block the present revision. A revision is
// abandoned when a later edit or a rollback has replaced its pod template. Without a sweep, a StatefulSet
// waits forever for a pod that is not ready, and a CronJob with the policy Forbid waits forever for a Job that
// cannot start. Deployments and DaemonSets replace such pods by themselves.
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

// A Scope selects the StatefulSets and CronJobs to sweep. All others behave as they do upstream.
type Scope []health.Object

func (s Scope) owns(kind string, obj metav1.Object) bool {
	return slices.Contains(s, health.Object{Kind: kind, Namespace: obj.GetNamespace(), Name: obj.GetName()})
}

// Sweep runs once. It reports whether pods or Jobs of earlier revisions remain, so that it must run again.
func (sw *Sweeper) Sweep(ctx context.Context, scope Scope) (again bool, err error) {
	rolling, err := sw.sweepPods(ctx, scope)
	if err != nil {
		return true, err
	}
	unfinished, err := sw.sweepJobs(ctx, scope)
	if err != nil {
		return true, err
	}
	return rolling || unfinished, nil
}

func (sw *Sweeper) sweepPods(ctx context.Context, scope Scope) (again bool, err error) {
	c := sw.Cluster
	list, err := c.Client.AppsV1().StatefulSets("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return true, fmt.Errorf("list StatefulSets: %w", err)
	}

	sets := slices.DeleteFunc(list.Items, func(set appsv1.StatefulSet) bool { return !scope.owns(kindStatefulSet, &set) })
	if len(sets) == 0 {
		return false, nil
	}

	pods, err := c.listPods(ctx)
	if err != nil {
		return true, err
	}

	for _, set := range sets {
		stuck, rolling := stuckPods(&set, pods)
		again = again || rolling
		for _, pod := range stuck {
			if err := sw.replace(ctx, &set, pod); err != nil {
				return true, err
			}
		}
	}

	if !again {
		sw.replaced = nil
	}
	return again, nil
}

// replace deletes a stuck pod, so that its StatefulSet creates it again from the present revision.
func (sw *Sweeper) replace(ctx context.Context, set *appsv1.StatefulSet, pod *v1.Pod) error {
	key := replacement{set: set.UID, generation: set.Generation, pod: pod.Name}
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

func (sw *Sweeper) sweepJobs(ctx context.Context, scope Scope) (again bool, err error) {
	c := sw.Cluster
	jobs, err := c.abandonedJobs(ctx, scope)
	if err != nil || len(jobs) == 0 {
		return false, err
	}

	pods, err := c.listPods(ctx)
	if err != nil {
		return true, err
	}

	s := &Snapshot{now: time.Now(), pods: pods}
	if err := c.addSurroundings(ctx, s); err != nil {
		return true, err
	}

	for _, job := range jobs {
		if !s.cannotStart(jobWorkload(&job, pods)) {
			continue
		}
		err := c.Client.BatchV1().Jobs(job.Namespace).Delete(ctx, job.Name, ifUnchanged(&job))
		if hasChanged(err) {
			continue
		}
		if err != nil {
			return true, fmt.Errorf("delete Job %s/%s: %w", job.Namespace, job.Name, err)
		}
		sw.Log.Info("deleted a Job of an abandoned revision that cannot start", "name", job.Namespace+"/"+job.Name)
	}
	return true, nil
}

// abandonedJobs returns the unfinished Jobs whose template is no longer desired.
func (c *Cluster) abandonedJobs(ctx context.Context, scope Scope) ([]batchv1.Job, error) {
	cronJobs, err := c.Client.BatchV1().CronJobs("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list CronJobs: %w", err)
	}

	owned := slices.DeleteFunc(cronJobs.Items, func(c batchv1.CronJob) bool { return !scope.owns(kindCronJob, &c) })
	if len(owned) == 0 {
		return nil, nil
	}

	jobs, err := c.Client.BatchV1().Jobs("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list Jobs: %w", err)
	}

	var abandoned []batchv1.Job
	for _, job := range jobs.Items {
		if isFinished(&job) {
			continue
		}
		outdated := slices.ContainsFunc(owned, func(cronJob batchv1.CronJob) bool {
			return metav1.IsControlledBy(&job, &cronJob) && isOutdated(&job, &cronJob)
		})
		if outdated {
			abandoned = append(abandoned, job)
		}
	}
	return abandoned, nil
}

// stuckPods returns the pods of earlier revisions that prevent a StatefulSet from rolling out the present
// revision. It also reports whether there are pods of earlier revisions at all. A pod that has been ready
// and is only recovering, as after a reboot, is left to the controller.
func stuckPods(set *appsv1.StatefulSet, pods []*v1.Pod) (stuck []*v1.Pod, rolling bool) {
	w := statefulSetWorkload(set, pods)
	switch {
	case w.manual:
		return nil, false
	case set.Status.ObservedGeneration < set.Generation:
		return nil, true
	}
	for _, pod := range w.previous {
		isBroken := wasNeverReady(pod) || isLooping(pod)
		if isUnready(pod) && isBroken {
			stuck = append(stuck, pod)
		}
	}
	return stuck, len(w.previous) > 0
}

// cannotStart reports whether a Job is stuck before the start of its containers. It is false if a container
// runs or may be about to, so that a sweep never interrupts the work of a Job.
func (s *Snapshot) cannotStart(w *workload) bool {
	for _, pod := range w.current {
		alone := &workload{current: []*v1.Pod{pod}}
		mayStart := IsActive(pod) && !s.symptomOf(alone).cannotStart()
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

func isFinished(job *batchv1.Job) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
		isFinal := c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed
		return isFinal && c.Status == v1.ConditionTrue
	})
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
