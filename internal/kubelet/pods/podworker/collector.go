package podworker

import (
	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// CollectorConfig configures a Collector. All fields are required, and the functions must not
// block.
type CollectorConfig struct {
	Node    string                  // the node's name
	Pods    func() []*v1.Pod        // the desired pods
	Workers func() []lifecycle.Info // one entry per pod UID
}

// A Collector exports the node's pod and worker counts under upstream's metric names. It is
// stateless and safe for concurrent use: each scrape calls the configured functions.
type Collector struct{ cfg CollectorConfig }

// NewCollector returns a Collector.
func NewCollector(cfg CollectorConfig) Collector { return Collector{cfg} }

var (
	nodeName  = prometheus.NewDesc("kubelet_node_name", "The node's name, as a label. Always 1.", []string{"node"}, nil)
	desired   = prometheus.NewDesc("kubelet_desired_pods", "Number of desired pods; static is true for static pods.", []string{"static"}, nil)
	active    = prometheus.NewDesc("kubelet_active_pods", "Number of pods that hold node resources; static is true for static pods.", []string{"static"}, nil)
	mirrors   = prometheus.NewDesc("kubelet_mirror_pods", "Number of mirror pods that the node maintains, one per active static pod.", nil, nil)
	working   = prometheus.NewDesc("kubelet_working_pods", "Number of pods with a worker, by lifecycle state and by whether the pod is desired, orphaned or known only to the runtime.", []string{"lifecycle", "config", "static"}, nil)
	ephemeral = prometheus.NewDesc("kubelet_managed_ephemeral_containers", "Number of ephemeral containers in desired pods.", nil, nil)
)

// Describe implements prometheus.Collector.
func (c Collector) Describe(to chan<- *prometheus.Desc) {
	for _, desc := range []*prometheus.Desc{nodeName, desired, active, mirrors, working, ephemeral} {
		to <- desc
	}
}

// Collect implements prometheus.Collector.
func (c Collector) Collect(to chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value int, labels ...string) {
		to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(value), labels...)
	}
	pods := c.cfg.Pods()
	workers := c.cfg.Workers()
	ended := map[types.UID]bool{}
	leaving := 0 // removed static pods, whose mirror pod remains until they have terminated
	for _, w := range workers {
		ended[w.UID] = w.State >= lifecycle.Terminated
		if w.Removed && !ended[w.UID] && w.Pod != nil && staticpod.IsStatic(w.Pod) {
			leaving++
		}
	}

	counts := map[bool]struct{ desired, active int }{} // by whether the pod is static
	ephemeralCount := 0
	for _, pod := range pods {
		count := counts[staticpod.IsStatic(pod)]
		count.desired++
		if !lifecycle.Terminal(pod) && !ended[pod.UID] {
			count.active++
		}
		counts[staticpod.IsStatic(pod)] = count
		ephemeralCount += len(pod.Spec.EphemeralContainers)
	}

	gauge(nodeName, 1, c.cfg.Node)
	for _, static := range []bool{false, true} {
		gauge(desired, counts[static].desired, staticLabel(static))
		gauge(active, counts[static].active, staticLabel(static))
	}
	gauge(mirrors, counts[true].active+leaving)
	gauge(ephemeral, ephemeralCount)
	countWorkers(workers, gauge)
}

// staticLabel returns upstream's value for the label "static".
func staticLabel(static bool) string {
	if static {
		return "true"
	}
	return ""
}

// A workKey contains the label values of one series of kubelet_working_pods.
type workKey struct{ lifecycle, config, static string }

// countWorkers counts workers by state. It emits every label combination, so that a series does not
// disappear with its last pod.
func countWorkers(all []lifecycle.Info, gauge func(*prometheus.Desc, int, ...string)) {
	counts := map[workKey]int{}
	for _, state := range []string{"sync", "terminating", "terminated"} {
		for _, config := range []string{"desired", "orphan"} {
			counts[workKey{state, config, ""}] = 0
			counts[workKey{state, config, "true"}] = 0
		}
		counts[workKey{state, "runtime_only", "unknown"}] = 0
	}

	for _, w := range all {
		key := workKey{"sync", "desired", ""}
		switch {
		case w.State >= lifecycle.Terminated:
			key.lifecycle = "terminated"
		case w.State == lifecycle.Terminating:
			key.lifecycle = "terminating"
		}
		switch {
		case w.Pod == nil:
			key.config = "runtime_only"
			key.static = "unknown"
		case w.Removed:
			key.config = "orphan"
		}
		if w.Pod != nil {
			key.static = staticLabel(staticpod.IsStatic(w.Pod))
		}
		counts[key]++
	}
	for key, n := range counts {
		gauge(working, n, key.lifecycle, key.config, key.static)
	}
}
