package standalone

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/holdfast-dev/holdfast/internal/metricsserver"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/nodeclient"
)

// prepareMetricsAPI adds the metrics server to the embedded API, with the resolution that
// upstream's manifests configure.
func (n *node) prepareMetricsAPI() (err error) {
	kubelet := n.api.KubeletClientConfig()
	n.metricsAPI, err = metricsserver.NewPipeline(metricsserver.PipelineConfig{
		API: n.api.AdminConfig(),
		Kubelets: nodeclient.Config{
			REST: kubelet, CertFile: kubelet.CertFile, KeyFile: kubelet.KeyFile,
			Port: n.kubeletPort(), AddressTypes: []corev1.NodeAddressType{corev1.NodeInternalIP},
		},
		Nodes:      inventory.Selection{Fields: fields.OneTermEqualSelector("metadata.name", n.cfg.NodeName)},
		Resolution: 15 * time.Second, Timeout: 10 * time.Second, VolumeResolution: 30 * time.Second, History: true,
		Registry: n.metrics, Log: n.log.With("component", "metrics"),
	})
	if err != nil {
		return fmt.Errorf("metrics API: %w", err)
	}
	n.api.Extend(n.metricsAPI.API)
	return n.metrics.Register(n.metricsAPI.StorageSeries)
}

// runMetricsAPI starts scraping once the kubelet is ready. Until then the Node object is left over
// from the previous run and claims to be ready.
func (n *node) runMetricsAPI(ctx context.Context) error {
	select {
	case <-n.kubelet.Ready():
		return n.metricsAPI.Run(ctx)
	case <-ctx.Done():
		return nil
	}
}
