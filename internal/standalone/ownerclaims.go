package standalone

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// definesClaim is a [localapi.ClaimDefinitions]. The documents decide, because a limited user can edit a claim's
// labels and annotations. Helm's annotations count too, for a chart whose objects have not been read yet.
func (s *sources) definesClaim(claim metav1.Object) (defines, known bool) {
	if s.charts.Manages(applier.ReleaseOf(claim)) {
		return true, true
	}

	docs, known := s.objects.Documents()
	docs = slices.Concat(docs, s.charts.Objects())
	return slices.ContainsFunc(docs, func(d manifest.Document) bool {
		if d.Key.Namespace != claim.GetNamespace() {
			return false
		}
		if set, ok := d.Object.(*appsv1.StatefulSet); ok {
			return slices.ContainsFunc(set.Spec.VolumeClaimTemplates, func(template v1.PersistentVolumeClaim) bool {
				return workload.IsClaimOfTemplate(claim.GetName(), template.Name, set.Name)
			})
		}
		return d.Key == manifest.Key{Kind: "PersistentVolumeClaim", Namespace: claim.GetNamespace(), Name: claim.GetName()}
	}), known
}
