package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/journal"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// jobProblems reports failed Jobs. Of a CronJob's Jobs, only the last finished Job counts.
func (e *evaluation) jobProblems() []health.Problem {
	last := map[health.Object]*batchv1.Job{}
	for _, job := range e.Jobs {
		if workloads.Outcome(job) == nil {
			continue
		}
		owner := e.owners[objectref.Of(job)]
		if last[owner] == nil || job.CreationTimestamp.After(last[owner].CreationTimestamp.Time) {
			last[owner] = job
		}
	}

	for _, c := range e.CronJobs {
		// The Job of a successful run is deleted at once if the history limit is 0.
		owner := workloads.Ref("CronJob", c)
		success := c.Status.LastSuccessfulTime
		job := last[owner]
		if job == nil || success == nil {
			continue
		}
		finished := workloads.Outcome(job).LastTransitionTime.Time
		if success.After(finished) {
			delete(last, owner)
		}
	}

	lastPods := e.lastFailedPods()
	var problems []health.Problem
	for owner, job := range last {
		outcome := workloads.Outcome(job)
		if outcome.Type != batchv1.JobFailed {
			continue
		}
		p := health.Problem{
			Code: health.JobFailed, Severity: health.Error, Object: owner, Message: outcome.Message, Since: outcome.LastTransitionTime.Time,
			Hint: "remove the cause; " + e.command("delete", workloads.Ref("Job", job)) + " deletes the Job and its logs, and runs it again if it has a manifest",
		}
		pod := lastPods[objectref.Of(job)]
		exit, hasExit := e.lastExitOf(job)
		switch {
		case outcome.Reason == batchv1.JobReasonDeadlineExceeded:
		case pod != nil:
			p.Pod = pod.Name
			p.Message, p.Log = e.failure(pod)
		case hasExit: // With restartPolicy OnFailure, the controller deletes the pod when the Job fails.
			p.Pod = exit.Pod
			p.Message, p.Log = "container "+exit.Container+" "+exit.Cause, health.Log{Container: exit.Container}
		}
		p.Message = strings.TrimSpace(fmt.Sprintf("%s (%s)", p.Message, outcome.Reason))
		if owner.Kind == "CronJob" {
			p.Message = "the last run failed: " + p.Message
			p.Hint = "remove the cause; the next successful run ends this problem"
		}
		if pod == nil && hasExit {
			p.Hint = e.logsOfRuns(owner) + ", and " + p.Hint
		}
		problems = append(problems, p)
	}
	return append(problems, e.retryingJobs(lastPods, affected(problems))...)
}

// lastExitOf returns the last failure of a Job's containers in the node's journal.
func (e *evaluation) lastExitOf(job *batchv1.Job) (_ journal.Exit, found bool) {
	for _, exit := range slices.Backward(e.Exits) {
		isOfJob := exit.Namespace == job.Namespace && slices.Contains(exit.Owners, journal.Owner{Kind: "Job", Name: job.Name})
		if isOfJob && exit.Failed() && !exit.Ended.Before(job.CreationTimestamp.Time) {
			return exit, true
		}
	}
	return journal.Exit{}, false
}

// failedAttempts is the number of failed pods at which a Job that still retries is reported. With the default
// backoffLimit, it would fail only after ten minutes.
const failedAttempts = 3

// retryingJobs reports the unfinished Jobs that keep failing, at most one for each workload that is not in reported.
func (e *evaluation) retryingJobs(lastPods map[objectref.ID]*v1.Pod, reported sets.Set[health.Object]) []health.Problem {
	var problems []health.Problem
	for _, job := range e.Jobs {
		owner, pod := e.owners[objectref.Of(job)], lastPods[objectref.Of(job)]
		isFailing := workloads.Outcome(job) == nil && job.Status.Failed >= failedAttempts && job.Status.Succeeded == 0
		if !isFailing || pod == nil || reported.Has(owner) {
			continue
		}
		reported.Insert(owner)
		cause, log := e.failure(pod)
		problems = append(problems, health.Problem{
			Code: health.JobFailed, Severity: health.Warning, Object: owner, Pod: pod.Name, Log: log, Since: job.CreationTimestamp.Time,
			Message: fmt.Sprintf("%d attempts have failed: %s", job.Status.Failed, cause),
			Hint:    "remove the cause; the Job tries again until it reaches its backoffLimit",
		})
	}
	return problems
}

// lastFailedPods returns the newest failed pod of each controller.
func (e *evaluation) lastFailedPods() map[objectref.ID]*v1.Pod {
	last := map[objectref.ID]*v1.Pod{}
	for _, pod := range e.Pods {
		owner, ok := objectref.Controller(pod)
		if !ok || pod.Status.Phase != v1.PodFailed {
			continue
		}
		if before := last[owner]; before == nil || pod.CreationTimestamp.After(before.CreationTimestamp.Time) {
			last[owner] = pod
		}
	}
	return last
}

// overrunGrace is how long a running Job may delay the next run. With concurrencyPolicy Forbid, a short
// delay is what the owner asked for.
const overrunGrace = 15 * time.Minute

// scheduleProblems reports the CronJobs that are late for a reason that is not among causes.
func (e *evaluation) scheduleProblems(causes []health.Problem) []health.Problem {
	others := slices.DeleteFunc(slices.Clone(causes), func(p health.Problem) bool { return p.Code == health.JobFailed })
	explained := affected(others)
	var problems []health.Problem
	for _, c := range e.CronJobs {
		object := workloads.Ref("CronJob", c)
		due := workloads.NextRun(c)
		allowed := grace
		if len(c.Status.Active) > 0 {
			allowed = overrunGrace
		}
		if due.IsZero() || e.Now.Sub(due) <= allowed || explained.Has(object) {
			continue
		}
		p := health.Problem{
			Code: health.ScheduleMissed, Severity: health.Warning, Object: object, Since: due,
			Message: "a run that was due " + duration.HumanDuration(e.Now.Sub(due)) + " ago has not started",
			Hint:    "a run is skipped if the node is down for longer than startingDeadlineSeconds; see " + e.command("describe", object),
		}
		if len(c.Status.Active) > 0 {
			p.Message = "Job " + c.Status.Active[0].Name + " is still running, so " + p.Message
			p.Hint = "bound the runs with activeDeadlineSeconds, or schedule them less often"
		}
		problems = append(problems, p)
	}
	return problems
}

// createProblems reports the workloads that lack pods because the API rejects them.
func (e *evaluation) createProblems() []health.Problem {
	// The ReplicaSet of an earlier revision tries to create pods until it is scaled down.
	retired := sets.New[objectref.ID]()
	for _, r := range e.ReplicaSets {
		if ptr.Deref(r.Spec.Replicas, 1) == 0 {
			retired.Insert(objectref.Of(r))
		}
	}

	rejected := map[health.Object]*v1.Event{}
	for _, event := range e.Warnings {
		involved := objectref.Involved(event)
		owner, known := e.owners[involved]
		if !known || event.Reason != "FailedCreate" || retired.Has(involved) {
			continue
		}
		if workload.IsBacklog(event.Message) {
			continue // A backlog is reported through the pods that wait.
		}
		if rejected[owner] == nil || diagnosis.LastSeen(event).After(diagnosis.LastSeen(rejected[owner])) {
			rejected[owner] = event
		}
	}

	if len(rejected) == 0 {
		return nil
	}
	// Events outlive their cause, so an event counts only if no pod was created after it.
	for _, pod := range e.Pods {
		owner := e.owners.OfPod(pod)
		event := rejected[owner]
		if event != nil && !diagnosis.LastSeen(event).After(pod.CreationTimestamp.Time) {
			delete(rejected, owner)
		}
	}

	var problems []health.Problem
	for _, w := range e.workloads {
		if event := rejected[w.Object]; event != nil && w.NeedsPods() {
			problems = append(problems, health.Problem{
				Code: health.PodCreateFailed, Severity: health.Error, Object: w.Object, Message: event.Message, Since: event.FirstTimestamp.Time,
				Hint: "see " + e.command("describe", w.Object),
			})
		}
	}
	return problems
}

// withDeadlines applies each Deployment's own deadline. After the deadline, whatever prevents its
// pods from becoming ready is an error. Before the deadline, a slow rollout is only a warning.
func (e *evaluation) withDeadlines(problems []health.Problem) []health.Problem {
	for _, w := range e.workloads {
		isRollingOut := w.Updating || w.Overdue != ""
		if w.Object.Kind != "Deployment" || !isRollingOut {
			continue
		}
		explained := false
		for i := range problems {
			p := &problems[i]
			if p.Object != w.Object {
				continue
			}
			if p.Code == health.PodNotReady || p.Code == health.PodUnschedulable {
				p.Severity = health.Warning
				if w.Overdue != "" {
					p.Severity = health.Error
				}
			}
			explained = explained || p.IsError() || p.Code == health.DataInUse
		}
		if w.Overdue != "" && !explained {
			problems = append(problems, health.Problem{
				Code: health.RolloutStuck, Severity: health.Error, Object: w.Object, Message: "the rollout is stuck: " + w.Overdue,
				Hint: "see " + e.command("describe", w.Object),
			})
		}
	}
	return problems
}

// raiseOutages turns a warning into an error if its cause has left an application without any ready pod
// for longer than grace, even during a rollout.
func (e *evaluation) raiseOutages(problems []health.Problem) {
	down := sets.New[health.Object]()
	for _, w := range e.workloads {
		if w.Object.Kind != "Job" && w.Desired > 0 && w.Ready == 0 {
			down.Insert(w.Object)
		}
	}
	for i, p := range problems {
		if preventsReadiness(p) && down.Has(p.Object) && e.Now.Sub(p.Since) > grace {
			problems[i].Severity = health.Error
		}
	}
}

// autoscalerProblems reports the autoscalers that cannot work. A pod that is broken or has just
// started has no metrics, which is not the autoscaler's problem.
func (e *evaluation) autoscalerProblems(causes []health.Problem) []health.Problem {
	errors, _ := health.Split(causes)
	failing := affected(errors)
	var problems []health.Problem
	for _, a := range e.Autoscalers {
		i := slices.IndexFunc(a.Status.Conditions, func(c autoscalingv2.HorizontalPodAutoscalerCondition) bool {
			isEssential := c.Type == autoscalingv2.AbleToScale || c.Type == autoscalingv2.ScalingActive
			return isEssential && c.Status == v1.ConditionFalse && c.Reason != "ScalingDisabled"
		})
		target := workloads.TargetOf(a)
		if i < 0 || e.Stopped.Has(target) {
			continue
		}
		c := a.Status.Conditions[i]
		object := workloads.Ref("HorizontalPodAutoscaler", a)
		p := health.Problem{
			Code: health.AutoscalerFailing, Severity: health.Error, Object: object, Since: c.LastTransitionTime.Time,
			Message: cmp.Or(afterLast(c.Message, "replica count: ", "current scale: "), c.Reason), Hint: "see " + e.command("describe", object),
		}
		wait := grace
		switch {
		case strings.Contains(c.Message, "missing request"):
			wait = 0
			p.Hint = "set that request on every container of the target: utilization is a percentage of it"
		case e.isNewWorkload(target):
			continue // The condition may be older than the target, as after the start of a stopped application.
		case c.Reason == "FailedGetScale":
			wait = 30 * time.Second
			p.Hint = "correct spec.scaleTargetRef"
		case failing.Has(target):
			continue
		}
		if e.Now.Sub(p.Since) >= wait {
			problems = append(problems, p)
		}
	}
	return problems
}

func (e *evaluation) isNewWorkload(object health.Object) bool {
	return slices.ContainsFunc(e.workloads, func(w workloads.Workload) bool {
		return w.Object == object && e.Now.Sub(w.Meta.CreationTimestamp.Time).Abs() < grace
	})
}
