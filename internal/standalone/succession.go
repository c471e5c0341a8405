package standalone

import (
	"fmt"

	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/apps/lineage"
)

// connectLineage makes the kubelet hold a pod back while a pod that it replaces can still write its data.
func (s *sources) connectLineage(api *apiServer) error {
	config := api.AdminConfig()
	config.QPS = -1 // a limit would delay the start of pods that share a directory
	client, err := metadata.NewForConfig(config)
	if err != nil {
		return fmt.Errorf("create the metadata client: %w", err)
	}
	resolver := lineage.Resolver{Metadata: client, WillPrune: s.objects.WillPrune}
	if s.charts != nil {
		resolver.HelmReplaces = s.charts.Replaces
	}
	s.kubelet.WaitForPredecessors(resolver.Replaces)
	return nil
}
