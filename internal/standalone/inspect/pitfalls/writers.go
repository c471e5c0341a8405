package pitfalls

import (
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// twoWriters warns of a Deployment that asks for a rolling update although its one replica writes data.
func twoWriters(d manifest.Document, deployment *appsv1.Deployment, docs []manifest.Document) []health.Problem {
	p := poddata.CheckRollout(deployment)
	if p == nil || poddata.DefaultsToRecreate(d.Written) || isAutoscaled(d.Key, docs) {
		return nil
	}
	if strings.Contains(deployment.Annotations[health.SilenceAnnotation], string(p.Code)) {
		return nil
	}
	return []health.Problem{d.Warning(p.Code, p.Field, p.Message, p.Hint)}
}

func isAutoscaled(key manifest.Key, docs []manifest.Document) bool {
	return slices.ContainsFunc(docs, func(d manifest.Document) bool {
		var target autoscalingv2.CrossVersionObjectReference
		switch autoscaler := d.Object.(type) {
		case *autoscalingv1.HorizontalPodAutoscaler:
			target = autoscalingv2.CrossVersionObjectReference(autoscaler.Spec.ScaleTargetRef)
		case *autoscalingv2.HorizontalPodAutoscaler:
			target = autoscaler.Spec.ScaleTargetRef
		}
		return d.Key.Namespace == key.Namespace && target.Kind == key.Kind && target.Name == key.Name
	})
}
