package kubelet

import "github.com/holdfast-dev/holdfast/internal/kubelet/pods/podworker"

// wireMetrics adds to the metrics what is asked for when somebody looks at them.
func (k *Kubelet) wireMetrics() {
	k.cfg.Metrics.MustRegister(podworker.NewCollector(podworker.CollectorConfig{
		Node: k.cfg.NodeName, Pods: k.loop.Pods, Workers: k.workers.Snapshot,
	}))
}
