package workloads

import (
	"cmp"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A Workload is what all kinds of controller have in common.
type Workload struct {
	Object   health.Object
	Meta     *metav1.ObjectMeta
	Template *v1.PodTemplateSpec // may be nil
	// Ready and Desired count pods, or the completions of a Job.
	Ready, Desired int32
	// Updated is the number of pods of the current revision.
	Updated int32
	// Updating is set while pods of an older revision remain.
	Updating bool
	// Overdue is the controller's message once a Deployment has exceeded its progress deadline.
	Overdue string

	outcome      control.WorkloadState // Paused, Complete, Failed or empty
	hasActiveJob bool                  // only for a CronJob
	stale        bool                  // the status describes an earlier spec

	claimTemplates []v1.PersistentVolumeClaim // only for a StatefulSet
}

// Workloads returns the workloads that no other workload controls, sorted by namespace and name.
func (o *Objects) Workloads() []Workload {
	all := []Workload{}
	for _, d := range o.Deployments {
		w := ofDeployment(d)
		if w.Overdue != "" && o.awaitsDownload(w) {
			w.Overdue = "" // The controller does not know that bytes arrive.
		}
		all = append(all, w)
	}
	for _, s := range o.StatefulSets {
		all = append(all, ofStatefulSet(s))
	}
	for _, d := range o.DaemonSets {
		w := newWorkload("DaemonSet", &d.ObjectMeta, &d.Spec.Template)
		w.stale = d.Status.ObservedGeneration < d.Generation
		w.Ready = d.Status.NumberReady
		w.Desired = d.Status.DesiredNumberScheduled
		w.Updated = d.Status.UpdatedNumberScheduled
		w.Updating = d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType && w.Updated < d.Status.CurrentNumberScheduled
		all = append(all, w)
	}
	for _, r := range o.ReplicaSets {
		if !controlledBy(r, "Deployment") {
			w := newWorkload("ReplicaSet", &r.ObjectMeta, &r.Spec.Template)
			w.Ready = r.Status.ReadyReplicas
			w.Desired = ptr.Deref(r.Spec.Replicas, 1)
			all = append(all, w)
		}
	}
	for _, r := range o.ReplicationControllers {
		w := newWorkload("ReplicationController", &r.ObjectMeta, r.Spec.Template)
		w.Ready = r.Status.ReadyReplicas
		w.Desired = ptr.Deref(r.Spec.Replicas, 1)
		all = append(all, w)
	}
	for _, j := range o.Jobs {
		if !controlledBy(j, "CronJob") {
			all = append(all, ofJob(j))
		}
	}
	for _, c := range o.CronJobs {
		w := newWorkload("CronJob", &c.ObjectMeta, &c.Spec.JobTemplate.Spec.Template)
		w.hasActiveJob = len(c.Status.Active) > 0
		if ptr.Deref(c.Spec.Suspend, false) {
			w.outcome = control.WorkloadPaused
		}
		all = append(all, w)
	}
	slices.SortStableFunc(all, func(a, b Workload) int {
		return cmp.Or(cmp.Compare(a.Object.Namespace, b.Object.Namespace), cmp.Compare(a.Object.Name, b.Object.Name))
	})
	return all
}

// awaitsDownload reports whether a download delays one of a workload's pods.
func (o *Objects) awaitsDownload(w Workload) bool {
	selector := labels.SelectorFromSet(w.PodLabels())
	return slices.ContainsFunc(o.Pods, func(pod *v1.Pod) bool {
		return pod.Namespace == w.Object.Namespace && selector.Matches(labels.Set(pod.Labels)) && o.Downloads.Delay(pod)
	})
}

func newWorkload(kind string, meta *metav1.ObjectMeta, template *v1.PodTemplateSpec) Workload {
	return Workload{Object: Ref(kind, meta), Meta: meta, Template: template}
}

func ofDeployment(d *appsv1.Deployment) Workload {
	w := newWorkload("Deployment", &d.ObjectMeta, &d.Spec.Template)
	w.stale = d.Status.ObservedGeneration < d.Generation
	w.Ready = d.Status.ReadyReplicas
	w.Desired = ptr.Deref(d.Spec.Replicas, 1)
	w.Updated = d.Status.UpdatedReplicas
	w.Updating = w.Updated < d.Status.Replicas
	if d.Spec.Paused {
		w.outcome = control.WorkloadPaused
		return w
	}
	for _, c := range d.Status.Conditions {
		if c.Type == appsv1.DeploymentProgressing && c.Status == v1.ConditionFalse {
			w.Overdue = cmp.Or(c.Message, c.Reason)
		}
	}
	return w
}

func ofStatefulSet(s *appsv1.StatefulSet) Workload {
	w := newWorkload("StatefulSet", &s.ObjectMeta, &s.Spec.Template)
	w.stale = s.Status.ObservedGeneration < s.Generation
	w.Ready = s.Status.ReadyReplicas
	w.Desired = ptr.Deref(s.Spec.Replicas, 1)
	w.Updated = s.Status.UpdatedReplicas
	w.claimTemplates = s.Spec.VolumeClaimTemplates
	// With OnDelete or a partition, older pods remain on purpose.
	strategy := s.Spec.UpdateStrategy
	partitioned := strategy.RollingUpdate != nil && ptr.Deref(strategy.RollingUpdate.Partition, 0) > 0
	updatesAllPods := strategy.Type != appsv1.OnDeleteStatefulSetStrategyType && !partitioned
	w.Updating = updatesAllPods && w.Updated < s.Status.Replicas
	return w
}

func ofJob(j *batchv1.Job) Workload {
	w := newWorkload("Job", &j.ObjectMeta, &j.Spec.Template)
	w.Ready = j.Status.Succeeded
	w.Desired = ptr.Deref(j.Spec.Completions, 1)
	outcome := Outcome(j)
	switch {
	case outcome != nil && outcome.Type == batchv1.JobComplete:
		w.outcome = control.WorkloadComplete
	case outcome != nil:
		w.outcome = control.WorkloadFailed
	case ptr.Deref(j.Spec.Suspend, false):
		w.outcome = control.WorkloadPaused
	}
	return w
}

// Outcome returns a Job's condition Complete or Failed, or nil if it has not finished.
func Outcome(j *batchv1.Job) *batchv1.JobCondition {
	for i, c := range j.Status.Conditions {
		if c.Status == v1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) {
			return &j.Status.Conditions[i]
		}
	}
	return nil
}

// IsJobFailure reports whether an event says that the Job controller has marked a Job as failed.
func IsJobFailure(event *v1.Event) bool {
	return slices.Contains([]string{
		batchv1.JobReasonBackoffLimitExceeded, batchv1.JobReasonDeadlineExceeded, batchv1.JobReasonPodFailurePolicy,
		batchv1.JobReasonFailedIndexes, batchv1.JobReasonMaxFailedIndexesExceeded,
	}, event.Reason)
}

// NextRun returns the first time in a CronJob's schedule after its last run, which may be in the
// past. It is zero if the CronJob is suspended or never runs. As for the controller, a schedule
// without a time zone is in local time.
func NextRun(c *batchv1.CronJob) time.Time {
	return RunAfter(c, ptr.Deref(c.Status.LastScheduleTime, c.CreationTimestamp).Time)
}

// RunAfter is like NextRun, but returns the first time after t.
func RunAfter(c *batchv1.CronJob, t time.Time) time.Time {
	text := c.Spec.Schedule
	if c.Spec.TimeZone != nil && !strings.Contains(text, "TZ") {
		text = "TZ=" + *c.Spec.TimeZone + " " + text
	}
	isOnlyTimeZone := strings.Contains(text, "TZ") && !strings.Contains(text, " ") // The parser would panic on such a text.
	if ptr.Deref(c.Spec.Suspend, false) || isOnlyTimeZone {
		return time.Time{}
	}
	schedule, err := cron.ParseStandard(text)
	if err != nil {
		return time.Time{}
	}
	return schedule.Next(t.Local())
}

// PodLabels returns the labels of the workload's pods.
func (w Workload) PodLabels() map[string]string {
	if w.Template == nil {
		return nil
	}
	return w.Template.Labels
}

// NeedsPods reports whether the workload's controller is still working toward its desired state.
func (w Workload) NeedsPods() bool {
	return w.outcome == "" && (w.Ready < w.Desired || w.Updating || w.hasActiveJob)
}

// Summarize returns a row for each workload. problems are all problems, errors first.
func Summarize(all []Workload, problems []health.Problem) []control.Workload {
	firstProblem := map[health.Object]*health.Problem{}
	for i, p := range slices.Backward(problems) {
		// A problem in a manifest file does not affect the state, because the last valid version still runs.
		if p.File == "" {
			firstProblem[p.Object] = &problems[i]
		}
	}
	rows := make([]control.Workload, len(all))
	for i, w := range all {
		p := cmp.Or(firstProblem[w.Object], w.blockingClaim(problems))
		rows[i] = control.Workload{
			Kind:      w.Object.Kind,
			Namespace: w.Object.Namespace,
			Name:      w.Object.Name,
			Ready:     w.Ready,
			Desired:   w.Desired,
			State:     w.state(p),
			HostPorts: w.hostPorts(),
		}
		if p != nil {
			rows[i].Message = p.Message
		}
	}
	return rows
}

// hostPorts returns [control.Workload.HostPorts].
func (w Workload) hostPorts() (addresses []string) {
	if w.Template == nil {
		return nil
	}
	for _, c := range w.Template.Spec.Containers {
		for _, port := range c.Ports {
			number := port.HostPort
			if w.Template.Spec.HostNetwork {
				number = port.ContainerPort // The API sets that default only in pods, not in templates.
			}
			if number != 0 {
				addresses = append(addresses, net.JoinHostPort(cmp.Or(port.HostIP, "*"), strconv.Itoa(int(number))))
			}
		}
	}
	return slices.Compact(addresses) // TCP and UDP may use one number.
}

// blockingClaim returns the error of a claim without which the workload cannot get its pods, or nil. The
// rules report such an error only for the claim.
func (w Workload) blockingClaim(problems []health.Problem) *health.Problem {
	if !w.NeedsPods() {
		return nil
	}
	for i, p := range problems {
		if lacksVolume(p) && p.IsError() && w.usesClaim(p.Object) {
			return &problems[i]
		}
	}
	return nil
}

func lacksVolume(p health.Problem) bool {
	return p.Code == health.VolumeFailed || p.Code == health.ClaimUnbound
}

// usesClaim reports whether the workload's pods mount a claim by its name, or through a claim template.
func (w Workload) usesClaim(claim health.Object) bool {
	if w.Template == nil || claim != Claim(w.Object.Namespace, claim.Name) {
		return false
	}
	for _, template := range w.claimTemplates {
		ordinal, hasPrefix := strings.CutPrefix(claim.Name, template.Name+"-"+w.Object.Name+"-")
		if _, err := strconv.Atoi(ordinal); hasPrefix && err == nil {
			return true
		}
	}
	return slices.Contains(workload.PersistentClaims(&w.Template.Spec), claim.Name)
}

// state returns a workload's state, given its first problem or nil.
func (w Workload) state(p *health.Problem) control.WorkloadState {
	broken := p != nil && p.IsError()
	cannotGetPods := broken && slices.Contains([]health.Code{health.PodCreateFailed, health.PodNotReady, health.PodUnschedulable}, p.Code)
	switch {
	case broken && p.Code == health.JobFailed:
		return control.WorkloadFailed
	case w.Overdue != "", cannotGetPods, broken && lacksVolume(*p):
		return control.WorkloadStuck
	case broken:
		return control.WorkloadFailing
	case w.outcome != "":
		return w.outcome
	case w.Ready < w.Desired || w.Updating || w.stale:
		return control.WorkloadProgressing
	default:
		return control.WorkloadReady
	}
}
