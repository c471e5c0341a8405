package workloads

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// progressDeadline is how long a pod may be unready before its workload counts as stuck. It is the
// default of a Deployment, the only kind that has a deadline of its own.
const progressDeadline = 10 * time.Minute

// A workload is what all kinds of workload have in common.
type workload struct {
	kind           string
	meta           *metav1.ObjectMeta
	ready, desired int32
	updating       bool                  // pods of an older revision remain
	outcome        control.WorkloadState // final, or set by the workload's controller
	message        string                // the controller's explanation of outcome
}

// SummarizeWorkloads returns the workloads that no other workload controls, sorted by namespace and
// name, and a problem for each one that is stuck.
func (o *Objects) SummarizeWorkloads(now time.Time) ([]control.Workload, []health.Problem) {
	all := o.topLevel()
	slices.SortStableFunc(all, func(a, b workload) int {
		return cmp.Or(cmp.Compare(a.meta.Namespace, b.meta.Namespace), cmp.Compare(a.meta.Name, b.meta.Name))
	})
	var rows []control.Workload
	var problems []health.Problem
	pods := o.podsByWorkload()
	for _, w := range all {
		state, message := o.diagnose(w, pods[w.meta.UID], now)
		rows = append(rows, control.Workload{
			Kind: w.kind, Namespace: w.meta.Namespace, Name: w.meta.Name, Ready: w.ready, Desired: w.desired, State: state, Message: message,
		})
		if state == control.WorkloadStuck {
			problems = append(problems, health.Problem{
				Object: health.Object{Kind: w.kind, Namespace: w.meta.Namespace, Name: w.meta.Name}, Message: "the rollout is stuck: " + message,
				Hint: fmt.Sprintf("see \"holdfast kubectl describe -n %s %s %s\"", w.meta.Namespace, strings.ToLower(w.kind), w.meta.Name),
			})
		}
	}
	return rows, problems
}

func (o *Objects) topLevel() []workload {
	var all []workload
	for _, d := range o.Deployments {
		all = append(all, ofDeployment(d))
	}
	for _, s := range o.StatefulSets {
		// With OnDelete or a partition, older pods remain on purpose.
		strategy := s.Spec.UpdateStrategy
		staged := strategy.Type == appsv1.OnDeleteStatefulSetStrategyType || strategy.RollingUpdate != nil && ptr.Deref(strategy.RollingUpdate.Partition, 0) > 0
		all = append(all, workload{
			kind: "StatefulSet", meta: &s.ObjectMeta, ready: s.Status.ReadyReplicas, desired: ptr.Deref(s.Spec.Replicas, 1),
			updating: !staged && s.Status.UpdatedReplicas < s.Status.Replicas,
		})
	}
	for _, d := range o.DaemonSets {
		all = append(all, workload{
			kind: "DaemonSet", meta: &d.ObjectMeta, ready: d.Status.NumberReady, desired: d.Status.DesiredNumberScheduled,
			updating: d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType && d.Status.UpdatedNumberScheduled < d.Status.CurrentNumberScheduled,
		})
	}
	for _, r := range o.ReplicaSets {
		if !controlledBy(r, "Deployment") {
			all = append(all, workload{kind: "ReplicaSet", meta: &r.ObjectMeta, ready: r.Status.ReadyReplicas, desired: ptr.Deref(r.Spec.Replicas, 1)})
		}
	}
	for _, r := range o.ReplicationControllers {
		all = append(all, workload{kind: "ReplicationController", meta: &r.ObjectMeta, ready: r.Status.ReadyReplicas, desired: ptr.Deref(r.Spec.Replicas, 1)})
	}
	for _, j := range o.Jobs {
		// A CronJob's successful runs would only pile up.
		if w := ofJob(j); w.outcome != control.WorkloadComplete || !controlledBy(j, "CronJob") {
			all = append(all, w)
		}
	}
	return all
}

func controlledBy(object metav1.Object, kind string) bool {
	owner := metav1.GetControllerOfNoCopy(object)
	return owner != nil && owner.Kind == kind
}

func ofDeployment(d *appsv1.Deployment) workload {
	w := workload{
		kind: "Deployment", meta: &d.ObjectMeta, ready: d.Status.ReadyReplicas, desired: ptr.Deref(d.Spec.Replicas, 1),
		updating: d.Status.UpdatedReplicas < d.Status.Replicas,
	}
	if d.Spec.Paused {
		w.outcome = control.WorkloadPaused
		return w
	}
	for _, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentProgressing && c.Status == v1.ConditionFalse {
			w.outcome, w.message = control.WorkloadStuck, c.Message
		}
	}
	return w
}

// ofJob counts completions as ready.
func ofJob(j *batchv1.Job) workload {
	w := workload{kind: "Job", meta: &j.ObjectMeta, ready: j.Status.Succeeded, desired: ptr.Deref(j.Spec.Completions, 1)}
	for _, c := range j.Status.Conditions {
		if c.Status != v1.ConditionTrue {
			continue
		}
		switch c.Type {
		case batchv1.JobComplete:
			w.outcome = control.WorkloadComplete
		case batchv1.JobFailed:
			w.outcome, w.message = control.WorkloadFailed, c.Message
		case batchv1.JobSuspended:
			w.outcome = control.WorkloadPaused
		default:
		}
	}
	return w
}

// diagnose returns a workload's state and, unless it is ready, the cause.
func (o *Objects) diagnose(w workload, pods []*v1.Pod, now time.Time) (control.WorkloadState, string) {
	if w.outcome != "" && w.outcome != control.WorkloadStuck {
		return w.outcome, w.message
	}
	if w.outcome == "" && w.ready >= w.desired && !w.updating {
		return control.WorkloadReady, ""
	}
	state := cmp.Or(w.outcome, control.WorkloadProgressing)
	var newest time.Time
	for _, pod := range pods {
		if pod.CreationTimestamp.After(newest) {
			newest = pod.CreationTimestamp.Time
		}
		if cause, since := unready(pod); cause != "" {
			// A Deployment in the middle of a rollout is judged by its own deadline.
			if now.Sub(since) > progressDeadline && (w.kind != "Deployment" || !w.updating) {
				state = control.WorkloadStuck
			}
			return state, "pod " + pod.Name + ": " + cause
		}
	}
	// Events outlive their cause: one counts only if no pod was created since.
	for _, e := range slices.Backward(o.FailedCreates) {
		if e.LastTimestamp.After(newest) && o.isOrControls(w.meta.UID, e.InvolvedObject.UID) {
			return control.WorkloadStuck, e.Message
		}
	}
	return state, w.message
}

// podsByWorkload returns the active pods by the UID of their controller, and also by that of
// their ReplicaSet's.
func (o *Objects) podsByWorkload() map[types.UID][]*v1.Pod {
	pods := map[types.UID][]*v1.Pod{}
	for _, pod := range o.Pods {
		active := pod.DeletionTimestamp == nil && pod.Status.Phase != v1.PodSucceeded && pod.Status.Phase != v1.PodFailed
		if owner := metav1.GetControllerOfNoCopy(pod); owner != nil && active {
			pods[owner.UID] = append(pods[owner.UID], pod)
		}
	}
	for _, r := range o.ReplicaSets {
		if owner := metav1.GetControllerOfNoCopy(r); owner != nil {
			pods[owner.UID] = append(pods[owner.UID], pods[r.UID]...)
		}
	}
	return pods
}

// isOrControls reports whether object is the workload or one of its ReplicaSets.
func (o *Objects) isOrControls(workload, object types.UID) bool {
	return workload == object || slices.ContainsFunc(o.ReplicaSets, func(r *appsv1.ReplicaSet) bool {
		owner := metav1.GetControllerOfNoCopy(r)
		return r.UID == object && owner != nil && owner.UID == workload
	})
}

// unready returns why a pod is not ready and since when, or "" if it is ready.
func unready(pod *v1.Pod) (cause string, since time.Time) {
	cause, since = "starting", pod.CreationTimestamp.Time
	if name := pod.Spec.SchedulerName; pod.Spec.NodeName == "" && name != "" && name != v1.DefaultSchedulerName {
		cause = fmt.Sprintf("waiting for the scheduler %q; unless you run it, remove spec.schedulerName", name)
	}
	for _, c := range pod.Status.Conditions {
		switch {
		case c.Type == v1.PodReady && c.Status == v1.ConditionTrue:
			return "", time.Time{}
		case c.Type == v1.PodScheduled && c.Status == v1.ConditionFalse:
			return c.Reason + ": " + c.Message, since
		case c.Type == v1.PodReady:
			cause, since = cmp.Or(c.Message, cause), c.LastTransitionTime.Time
		}
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if w := c.State.Waiting; w != nil && w.Message != "" {
			return fmt.Sprintf("container %s: %s: %s", c.Name, w.Reason, w.Message), since
		}
	}
	return cause, since
}
