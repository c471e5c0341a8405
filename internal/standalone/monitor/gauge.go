package monitor

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

var problemsDesc = prometheus.NewDesc("holdfast_problems", "Number of current problems, as holdfast status lists them",
	[]string{"code", "severity", "kind", "namespace", "name"}, nil)

// Describe implements prometheus.Collector.
func (*Monitor) Describe(ch chan<- *prometheus.Desc) { ch <- problemsDesc }

// Collect implements prometheus.Collector. It exports the last result, so a scrape causes no evaluation.
func (m *Monitor) Collect(ch chan<- prometheus.Metric) {
	type series struct {
		code     health.Code
		severity health.Severity
		object   health.Object
	}
	counts := map[series]int{}
	for _, p := range m.Current() {
		counts[series{p.Code, p.Severity, p.Object}]++
	}
	for s, count := range counts {
		// The name in an invalid manifest may not be a valid label value. Such a series is omitted.
		metric, err := prometheus.NewConstMetric(problemsDesc, prometheus.GaugeValue, float64(count),
			string(s.code), string(s.severity), s.object.Kind, s.object.Namespace, s.object.Name)
		if err == nil {
			ch <- metric
		}
	}
}
