package rules

import (
	"cmp"
	"slices"

	v1 "k8s.io/api/core/v1"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// apiServiceProblems reports the aggregated APIs that stay unavailable, unless their server has one of causes.
func (e *evaluation) apiServiceProblems(causes []health.Problem) []health.Problem {
	errors, _ := health.Split(causes)
	failing := affected(errors)
	var problems []health.Problem
	for _, api := range e.APIServices {
		backend := api.Spec.Service
		if backend == nil {
			continue
		}
		explained := slices.ContainsFunc(e.Services, func(s *v1.Service) bool {
			return s.Namespace == backend.Namespace && s.Name == backend.Name && slices.ContainsFunc(e.workloads, func(w workloads.Workload) bool {
				return failing.Has(w.Object) && workloads.Selects(s, w.Object.Namespace, w.PodLabels())
			})
		})
		for _, c := range api.Status.Conditions {
			unavailable := c.Type == apiregistrationv1.Available && c.Status != apiregistrationv1.ConditionTrue
			if !unavailable || explained || e.Now.Sub(c.LastTransitionTime.Time) <= grace {
				continue
			}
			object := workloads.Ref("APIService", api)
			problems = append(problems, health.Problem{
				Code: health.APIServiceUnavailable, Severity: health.Error, Object: object, Since: c.LastTransitionTime.Time,
				Message: "is unavailable, which also blocks the deletion of namespaces: " + cmp.Or(c.Message, c.Reason),
				Hint:    "repair its server; if that was uninstalled, remove the APIService's manifest, or else run " + e.command("delete", object),
			})
		}
	}
	return problems
}
