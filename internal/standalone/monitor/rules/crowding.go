package rules

import (
	"fmt"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// maxOverlap is the number of unfinished runs that a CronJob may have, although none has succeeded meanwhile.
const maxOverlap = 2

const boundRuns = "bound the runs with activeDeadlineSeconds or concurrencyPolicy: Forbid, and delete the Jobs that hang"

// overlappingRuns reports the CronJobs whose runs pile up. Runs that overlap but end are not a problem.
func (e *evaluation) overlappingRuns(causes []health.Problem) []health.Problem {
	errors, _ := health.Split(causes)
	explained := affected(errors)
	var problems []health.Problem
	for _, c := range e.CronJobs {
		object := workloads.Ref("CronJob", c)
		unfinished := 0
		for _, job := range e.Jobs {
			success := c.Status.LastSuccessfulTime
			if e.owners[objectref.Of(job)] == object && job.Status.Active > 0 && (success == nil || success.Before(&job.CreationTimestamp)) {
				unfinished++
			}
		}
		if unfinished <= maxOverlap || explained.Has(object) {
			continue
		}
		problems = append(problems, health.Problem{
			Code: health.RunsOverlap, Severity: health.Warning, Object: object,
			Message: fmt.Sprintf("%d runs have started and not ended, and each takes a pod's place", unfinished),
			Hint:    boundRuns,
		})
	}
	return problems
}

// raiseOversized makes it an error at once if a standalone node has no room for most pods of a workload, or
// if the runs of a CronJob have taken all places. No other node will appear. A Job's pods may queue.
func (e *evaluation) raiseOversized(problems []health.Problem) {
	if !e.isStandalone() {
		return
	}
	bound, waiting := map[health.Object]int{}, map[health.Object]int{}
	for _, pod := range e.Pods {
		switch {
		case workloads.HasEnded(pod):
		case pod.Spec.NodeName != "":
			bound[e.owners.OfPod(pod)]++
		case pod.Status.NominatedNodeName == "":
			waiting[e.owners.OfPod(pod)]++
		}
	}

	for i := range problems {
		p := &problems[i]
		if p.Code != health.PodUnschedulable || bound[p.Object] < 2 {
			continue
		}
		switch reasons := unschedulable.Parse(p.Message); {
		case !reasons.Has(unschedulable.TooManyPods, unschedulable.Insufficient):
			continue
		case p.Object.Kind == "CronJob" && reasons.Has(unschedulable.TooManyPods):
			p.Hint = boundRuns
		case p.Object.Kind != "CronJob" && p.Object.Kind != "Job" && waiting[p.Object] > bound[p.Object]:
			p.Hint = "lower its replicas"
		default:
			continue
		}
		p.Severity = health.Error
		p.Message = fmt.Sprintf("its %d pods fill the node, and more wait: %s", bound[p.Object], p.Message)
	}
}
