package rules

import (
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// unsuccessfulRuns reports the CronJobs whose last run has not succeeded, but whose failed Job was
// deleted by a TTL, a history limit or the next run. causes are the problems found so far.
func (e *evaluation) unsuccessfulRuns(causes []health.Problem) []health.Problem {
	errors, _ := health.Split(causes)
	explained := affected(errors)
	var problems []health.Problem
	for _, c := range e.CronJobs {
		object := workloads.Ref("CronJob", c)
		if explained.Has(object) || !e.lastRunFailed(c) {
			continue
		}
		history := "no run has succeeded yet"
		if success := c.Status.LastSuccessfulTime; success != nil {
			history = "the last success was " + duration.HumanDuration(e.Now.Sub(success.Time)) + " ago"
		}
		problems = append(problems, health.Problem{
			Code: health.JobFailed, Severity: health.Error, Object: object,
			Message: "the last run failed or was stopped, and its Job is gone; " + history,
			Hint:    e.logsOfRuns(object) + "; the next successful run ends this problem",
		})
	}
	return problems
}

// lastRunFailed reports whether a run has ended without success since the CronJob last succeeded or was
// edited. The controller names a Job after the minute for which it is scheduled, so all the times that a
// schedule has in one minute are one run.
func (e *evaluation) lastRunFailed(c *batchv1.CronJob) bool {
	if c.Status.LastScheduleTime == nil || ptr.Deref(c.Spec.Suspend, false) {
		return false
	}
	scheduled := c.Status.LastScheduleTime.Truncate(time.Minute)

	// Only the runs that were scheduled after baseline count.
	baseline := lastEdit(c)
	if success := c.Status.LastSuccessfulTime; success != nil && success.After(baseline) {
		baseline = success.Time
	}
	if !scheduled.After(baseline) {
		return false
	}

	// The controller may not have noticed the latest Job yet, or its success.
	hasLatestJob := slices.ContainsFunc(e.Jobs, func(j *batchv1.Job) bool {
		return e.owners[objectref.Of(j)] == workloads.Ref("CronJob", c) && !j.CreationTimestamp.Time.Before(scheduled)
	})
	if len(c.Status.Active) == 0 {
		return !hasLatestJob
	}

	// No run was due while the node was down, but a failure from before the restart still counts.
	wasFailing := e.isOngoingError(health.JobFailed, workloads.Ref("CronJob", c))
	if e.Started.After(baseline) && !wasFailing {
		baseline = e.Started
	}

	// The active runs may still succeed. If more runs were due since baseline than are active, one has failed.
	due := baseline
	for range c.Status.Active {
		nextMinute := due.Truncate(time.Minute).Add(time.Minute)
		due = workloads.RunAfter(c, due)
		if due.IsZero() {
			return false
		}
		if due.Before(nextMinute) {
			due = nextMinute
		}
	}
	return due.Before(scheduled)
}

// lastEdit returns when anything but a CronJob's status was last written.
func lastEdit(c *batchv1.CronJob) time.Time {
	last := c.CreationTimestamp.Time
	for _, entry := range c.ManagedFields {
		if entry.Subresource == "" && entry.Time != nil && entry.Time.After(last) {
			last = entry.Time.Time
		}
	}
	return last
}

// logsOfRuns says where the output of a Job's or CronJob's deleted pods is. Only a standalone node retains it.
func (e *evaluation) logsOfRuns(workload health.Object) shellword.Remedy {
	if !e.isStandalone() {
		return "to see the cause, raise failedJobsHistoryLimit or ttlSecondsAfterFinished"
	}
	return shellword.Remedyf("see %q", shellword.Command("holdfast logs", strings.ToLower(workload.Kind)+"/"+workload.Name).Flag("-n", workload.Namespace).Flag("--previous"))
}
