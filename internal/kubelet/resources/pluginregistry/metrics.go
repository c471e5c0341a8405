package pluginregistry

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

var totalPlugins = prometheus.NewDesc("plugin_manager_total_plugins",
	"1 for each plugin socket that exists (desired_state_of_world) and that is registered (actual_state_of_world).", []string{"socket_path", "state"}, nil)

// Describe implements prometheus.Collector.
func (r *Registry) Describe(to chan<- *prometheus.Desc) { to <- totalPlugins }

// Collect implements prometheus.Collector.
func (r *Registry) Collect(to chan<- prometheus.Metric) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for path, s := range r.mu.sockets {
		path = strings.ToValidUTF8(path, "?")
		if s.current != (identity{}) {
			to <- prometheus.MustNewConstMetric(totalPlugins, prometheus.GaugeValue, 1, path, "desired_state_of_world")
		}
		if s.registered != nil {
			to <- prometheus.MustNewConstMetric(totalPlugins, prometheus.GaugeValue, 1, path, "actual_state_of_world")
		}
	}
}
