package volumemanager

import (
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// totals describes the gauge of volume counts, which is computed at scrape time.
var totals = prometheus.NewDesc("volume_manager_total_volumes",
	"Number of volumes that are desired (desired_state_of_world) and mounted (actual_state_of_world), by plugin.", []string{"plugin_name", "state"}, nil)

// collector exports the volume counts under upstream's metric name.
type collector struct{ m *Manager }

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) { to <- totals }

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	type key struct{ plugin, state string }
	counts := map[key]int{}
	c.m.mu.Lock()
	for _, st := range c.m.mu.pods {
		if st.intent == intentMount {
			for _, id := range st.names {
				counts[key{plugin(id), "desired_state_of_world"}]++
			}
		}
		for id := range st.volumes {
			counts[key{plugin(id), "actual_state_of_world"}]++
		}
	}
	c.m.mu.Unlock()
	for k, n := range counts {
		to <- prometheus.MustNewConstMetric(totals, prometheus.GaugeValue, float64(n), k.plugin, k.state)
	}
}

// plugin returns upstream's plugin name for a volume.
func plugin(id podvolumes.ID) string { return strings.Replace(string(id.Kind), "~", "/", 1) }

// newOperations returns upstream's histogram of volume operations.
func newOperations() *prometheus.HistogramVec {
	return prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "storage_operation_duration_seconds", Help: "Duration in seconds of volume mounts and unmounts, by plugin and status.",
		Buckets: []float64{.1, .25, .5, 1, 2.5, 5, 10, 15, 25, 50, 120, 300, 600},
	}, []string{"volume_plugin", "operation_name", "status", "migrated"})
}

// observeDuration records the duration of a step, if it is a mount or an unmount.
func (m *Manager) observeDuration(s *step, start time.Time, err error) {
	operation := map[op]string{setUp: "volume_mount", tearDown: "volume_unmount"}[s.op]
	if operation == "" {
		return
	}
	status := "success"
	if err != nil {
		status = "fail-unknown"
	}
	m.operations.WithLabelValues(plugin(s.id), operation, status, "false").Observe(time.Since(start).Seconds())
}
