package standalone

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/applier"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/localapi"
)

// serviceDefinition is a [localapi.ServiceDefinitions]. It has the same evidence as [sources.definesClaim].
func (s *sources) serviceDefinition(service metav1.Object) localapi.ServiceDefinition {
	docs, known := s.objects.Documents()
	key := manifest.Key{Kind: "Service", Namespace: service.GetNamespace(), Name: service.GetName()}
	for _, d := range slices.Concat(docs, s.charts.Objects()) {
		if d.Key == key {
			document, _ := d.Object.(*v1.Service)
			return localapi.ServiceDefinition{Known: true, Exists: true, Document: document}
		}
	}
	return localapi.ServiceDefinition{Known: known, Exists: s.charts.Manages(applier.ReleaseOf(service))}
}
