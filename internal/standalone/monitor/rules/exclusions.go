package rules

import (
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/diagnosis"
)

// ignoredExclusions warns of each workload whose template or pods have the annotation that excludes paths of a claim
// from backups.
func (e *evaluation) ignoredExclusions() (problems []health.Problem) {
	if !e.isStandalone() {
		return nil
	}
	warned := sets.New[health.Object]()
	check := func(object health.Object, annotations map[string]string, prefix string) {
		if p, found := diagnosis.IgnoredExclusion(annotations, prefix); found && !warned.Has(object) {
			p.Object = object
			problems = append(problems, p)
			warned.Insert(object)
		}
	}

	for _, w := range e.workloads {
		if w.Template != nil {
			check(w.Object, w.Template.Annotations, workload.TemplatePath(w.Object.Kind)+".")
		}
	}
	for _, pod := range e.Pods {
		if !workloads.HasEnded(pod) {
			check(e.owners.OfPod(pod), pod.Annotations, "")
		}
	}
	return problems
}
