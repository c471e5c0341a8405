package standalone

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
)

// newMetricsAPI adds the metrics server to the embedded API, with the resolution that upstream's
// manifests configure.
func newMetricsAPI(env *environment, api *apiServer, kubeletPort int) (*metricsserver.Pipeline, error) {
	toKubelet := api.KubeletClientConfig()
	pipeline, err := metricsserver.NewPipeline(metricsserver.PipelineConfig{
		API: api.AdminConfig(),
		Kubelets: nodeclient.Config{
			REST:         toKubelet,
			CertFile:     toKubelet.CertFile,
			KeyFile:      toKubelet.KeyFile,
			Port:         kubeletPort,
			AddressTypes: []corev1.NodeAddressType{corev1.NodeInternalIP},
		},
		Nodes:            inventory.Selection{Fields: fields.OneTermEqualSelector("metadata.name", env.cfg.NodeName)},
		Resolution:       15 * time.Second,
		OnDemand:         true,
		Timeout:          10 * time.Second,
		VolumeResolution: 30 * time.Second,
		History:          true,
		HistoryDir:       env.in.Path(historyDir),
		HistorySpoolDir:  env.in.Run(historyDir),
		HistoryNode:      env.cfg.NodeName,
		Registry:         env.metrics,
		Log:              env.logger("metrics"),
	})
	if err != nil {
		return nil, fmt.Errorf("metrics API: %w", err)
	}
	api.Extend(pipeline.API)
	return pipeline, env.metrics.Register(pipeline.StorageSeries)
}
