package rules

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// withSilences marks the problems that a setting or an annotation silences, and adds a warning for each
// annotation that names an unknown code.
func (e *evaluation) withSilences(problems []health.Problem) []health.Problem {
	annotated := sets.New[health.Silence]()
	for object, codes := range e.silenceAnnotations() {
		var unknown string
		for _, name := range strings.FieldsFunc(codes, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
			if code := health.Code(name); code.IsKnown() {
				annotated.Insert(health.Silence{Code: code, Object: object})
			} else {
				unknown = cmp.Or(unknown, name)
			}
		}
		if unknown != "" {
			problems = append(problems, health.Problem{
				Code: health.IneffectiveField, Severity: health.Warning, Object: object,
				Field:   "metadata.annotations[" + health.SilenceAnnotation + "]",
				Message: fmt.Sprintf("%.60q is not the code of a problem", unknown),
				Hint:    shellword.Remedyf("list codes as they are shown below each problem, such as %s", health.ServiceWithoutEndpoints),
			})
		}
	}

	for i, p := range problems {
		isConfigured := slices.ContainsFunc(e.Silences, func(s health.Silence) bool { return s.Matches(p) })
		problems[i].Silenced = isConfigured || annotated.Has(health.Silence{Code: p.Code, Object: p.Object})
	}
	return problems
}

// silenceAnnotations returns the value of the annotation for each object that has it.
func (e *evaluation) silenceAnnotations() map[health.Object]string {
	values := map[health.Object]string{}
	for _, w := range e.workloads {
		addSilences(values, w.Object.Kind, w.Meta)
	}
	addSilences(values, "Pod", e.Pods...)
	addSilences(values, "Service", e.Services...)
	addSilences(values, "Ingress", e.Ingresses...)
	addSilences(values, "PersistentVolumeClaim", e.Claims...)
	addSilences(values, "HorizontalPodAutoscaler", e.Autoscalers...)
	addSilences(values, "APIService", e.APIServices...)
	for _, r := range e.Resources {
		if r.Silences != "" {
			values[r.Object] = r.Silences
		}
	}
	return values
}

func addSilences[T metav1.Object](values map[health.Object]string, kind string, objects ...T) {
	for _, object := range objects {
		if codes := object.GetAnnotations()[health.SilenceAnnotation]; codes != "" {
			values[workloads.Ref(kind, object)] = codes
		}
	}
}
