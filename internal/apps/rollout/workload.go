package rollout

import (
	"cmp"
	"maps"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// The kinds of workloads.
const (
	kindDeployment  = "Deployment"
	kindStatefulSet = "StatefulSet"
	kindDaemonSet   = "DaemonSet"
	kindCronJob     = "CronJob"
	kindJob         = "Job"
)

// DefaultDeadline is the progress deadline of the kinds that have none. It is a Deployment's default.
const DefaultDeadline = 10 * time.Minute

// A workload is the state of a controller of pods, whatever its kind.
type workload struct {
	object     metav1.Object
	created    time.Time
	generation int64
	template   v1.PodTemplateSpec
	// desired is the number of pods that the controller aims for.
	desired int32
	// deadline is how long a rollout may make no progress.
	deadline time.Duration
	// manual is the result of [HasManualUpdates].
	manual bool
	// excluded is set for a DaemonSet that has no pod because its template does not match the node.
	excluded bool
	// stale is set until the controller has seen the present generation.
	stale bool
	// finished is set for a Job that has ended.
	finished bool
	// creator is the object that creates the pods, such as the ReplicaSet of a Deployment. The events
	// about pods that cannot be created refer to it.
	creator objectref.ID

	// current are the pods of the present template, and previous are all others. Until the controller
	// has seen the template, all pods are in previous.
	current, previous []*v1.Pod
}

func (w *workload) pods() []*v1.Pod { return slices.Concat(w.current, w.previous) }

// collect sorts the pods that owner controls into current and previous ones.
func (w *workload) collect(pods []*v1.Pod, owner metav1.Object, isCurrent func(*v1.Pod) bool) {
	for _, pod := range pods {
		switch {
		case !objectref.IsControlledBy(pod, owner):
		case isCurrent(pod):
			w.current = append(w.current, pod)
		default:
			w.previous = append(w.previous, pod)
		}
	}
}

func deploymentWorkload(d *appsv1.Deployment, sets []*appsv1.ReplicaSet, podsBySet map[objectref.ID][]*v1.Pod) *workload {
	deadline := time.Duration(ptr.Deref(d.Spec.ProgressDeadlineSeconds, 0)) * time.Second
	w := &workload{
		generation: d.Generation, template: d.Spec.Template, desired: ptr.Deref(d.Spec.Replicas, 1),
		deadline: deadlineOf(d, deadline), manual: HasManualUpdates(d),
	}
	w.stale = d.Status.ObservedGeneration < d.Generation
	for _, set := range sets {
		isCurrent := !w.stale && hasTemplate(set, d)
		if isCurrent {
			w.creator = objectref.Of(set)
		}
		w.collect(podsBySet[objectref.Of(set)], set, func(*v1.Pod) bool { return isCurrent })
	}
	return w
}

// hasTemplate reports whether a ReplicaSet has the pod template of its Deployment. Their revision annotations do not
// say so: a paused Deployment keeps the revision of its previous template.
func hasTemplate(set *appsv1.ReplicaSet, d *appsv1.Deployment) bool {
	withoutHash := func(template v1.PodTemplateSpec) *v1.PodTemplateSpec {
		template.Labels = maps.Clone(template.Labels)
		delete(template.Labels, appsv1.DefaultDeploymentUniqueLabelKey)
		return &template
	}
	return equality.Semantic.DeepEqual(withoutHash(set.Spec.Template), withoutHash(d.Spec.Template))
}

func statefulSetWorkload(s *appsv1.StatefulSet, pods []*v1.Pod) *workload {
	w := &workload{
		generation: s.Generation, template: s.Spec.Template, desired: ptr.Deref(s.Spec.Replicas, 1), creator: objectref.Of(s),
		deadline: deadlineOf(s, startupAllowance(&s.Spec.Template.Spec, s.Spec.MinReadySeconds)),
		manual:   HasManualUpdates(s),
	}
	w.stale = s.Status.ObservedGeneration < s.Generation
	w.collect(pods, s, func(pod *v1.Pod) bool {
		return !w.stale && pod.Labels[appsv1.StatefulSetRevisionLabel] == s.Status.UpdateRevision
	})
	return w
}

func daemonSetWorkload(d *appsv1.DaemonSet, revisions []appsv1.ControllerRevision, pods []*v1.Pod) *workload {
	w := &workload{
		generation: d.Generation, template: d.Spec.Template, desired: d.Status.DesiredNumberScheduled, creator: objectref.Of(d),
		deadline: deadlineOf(d, startupAllowance(&d.Spec.Template.Spec, d.Spec.MinReadySeconds)),
		manual:   HasManualUpdates(d),
	}
	var newest appsv1.ControllerRevision
	for _, revision := range revisions {
		if objectref.IsControlledBy(&revision, d) && revision.Revision > newest.Revision {
			newest = revision
		}
	}

	w.stale = d.Status.ObservedGeneration < d.Generation
	w.collect(pods, d, func(pod *v1.Pod) bool {
		return !w.stale && pod.Labels[appsv1.DefaultDaemonSetUniqueLabelKey] == newest.Labels[appsv1.DefaultDaemonSetUniqueLabelKey]
	})
	hasNoPod := w.desired == 0 && !slices.ContainsFunc(w.pods(), kubeworkload.IsActive)
	w.excluded = !w.stale && hasNoPod
	return w
}

func jobWorkload(job *batchv1.Job, pods []*v1.Pod) *workload {
	w := &workload{generation: job.Generation, template: job.Spec.Template, creator: objectref.Of(job), finished: workloads.Outcome(job) != nil}
	w.collect(pods, job, func(*v1.Pod) bool { return true })
	return w
}

func cronJobWorkload(c *batchv1.CronJob, jobs []batchv1.Job, pods []*v1.Pod) *workload {
	w := &workload{generation: c.Generation, template: c.Spec.JobTemplate.Spec.Template}
	for i := range jobs {
		if job := &jobs[i]; objectref.IsControlledBy(job, c) {
			w.collect(pods, job, func(*v1.Pod) bool { return !isOutdated(job, c) })
		}
	}
	return w
}

// deadlineOf returns the progress deadline in a workload's annotation, or else own, the deadline in its spec.
func deadlineOf(obj metav1.Object, own time.Duration) time.Duration {
	annotation := obj.GetAnnotations()[DeadlineAnnotation]
	if d, err := time.ParseDuration(annotation); err == nil && d > 0 {
		return d
	}
	return cmp.Or(own, DefaultDeadline)
}

// livenessAllowance returns how long a pod can stay ready although a liveness probe fails from the start: until
// the container is killed, the grace period has passed, and the status shows that.
func livenessAllowance(spec *v1.PodSpec) time.Duration {
	const statusDelay = 10 // seconds
	podGrace := ptr.Deref(spec.TerminationGracePeriodSeconds, v1.DefaultTerminationGracePeriodSeconds)
	var seconds int64
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		if p := c.LivenessProbe; p != nil {
			probing := int64(p.InitialDelaySeconds) + int64(p.FailureThreshold)*int64(p.PeriodSeconds)
			seconds = max(seconds, probing+ptr.Deref(p.TerminationGracePeriodSeconds, podGrace)+statusDelay)
		}
	}
	return time.Duration(seconds) * time.Second
}

// startupAllowance returns the default deadline, or the time that a startup probe allows if that is
// longer. It adds minReadySeconds.
func startupAllowance(spec *v1.PodSpec, minReadySeconds int32) time.Duration {
	allowance := DefaultDeadline
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		if p := c.StartupProbe; p != nil {
			seconds := int64(p.InitialDelaySeconds) + int64(p.FailureThreshold)*int64(p.PeriodSeconds)
			allowance = max(allowance, time.Duration(seconds)*time.Second)
		}
	}
	return allowance + time.Duration(minReadySeconds)*time.Second
}
