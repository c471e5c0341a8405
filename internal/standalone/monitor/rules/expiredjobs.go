package rules

import (
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// expiredJobProblems reports the declared Jobs that have recently failed and been deleted by their TTL. The
// node creates any other declared Job again. Only the event of the failure remains, and a later run may have
// succeeded unseen, so the problem is a warning that ends by itself.
func (e *evaluation) expiredJobProblems() []health.Problem {
	missing := sets.New(e.DeclaredJobs...)
	for _, job := range e.Jobs {
		missing.Delete(workloads.Ref("Job", job))
	}

	failures := map[health.Object]*v1.Event{}
	for _, event := range e.Warnings {
		involved := event.InvolvedObject
		job := health.Object{Kind: involved.Kind, Namespace: objectref.Involved(event).Namespace, Name: involved.Name}
		if !missing.Has(job) || !workloads.IsJobFailure(event) || e.Now.Sub(diagnosis.LastSeen(event)) > recent {
			continue
		}
		if failures[job] == nil || diagnosis.LastSeen(event).After(diagnosis.LastSeen(failures[job])) {
			failures[job] = event
		}
	}

	var problems []health.Problem
	for job, event := range failures {
		problems = append(problems, health.Problem{
			Code: health.JobFailed, Severity: health.Warning, Object: job, Since: diagnosis.LastSeen(event),
			Message: "a run failed (" + event.Reason + "), and ttlSecondsAfterFinished has deleted the Job",
			Hint:    "remove the cause; the Job runs again when its manifest changes; this warning ends after ten minutes",
		})
	}
	return problems
}
