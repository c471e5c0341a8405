package podcgroup

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// durations is upstream's histogram of operations on pod cgroups.
type durations struct{ byOperation *prometheus.HistogramVec }

// newDurations registers the metric with to, unless it is nil.
func newDurations(to prometheus.Registerer) durations {
	d := durations{prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "kubelet_cgroup_manager_duration_seconds", Help: "Duration in seconds of creating, updating and destroying pod cgroups",
		Buckets: prometheus.DefBuckets,
	}, []string{"operation_type"})}
	if to != nil {
		to.MustRegister(d.byOperation)
	}
	return d
}

func (d durations) observe(operation string, began time.Time) {
	d.byOperation.WithLabelValues(operation).Observe(time.Since(began).Seconds())
}

// newVersionGauge returns upstream's gauge of the cgroup version. A hybrid host counts as version 1.
func newVersionGauge(unified bool) prometheus.Gauge {
	gauge := prometheus.NewGauge(prometheus.GaugeOpts{Name: "kubelet_cgroup_version", Help: "The host's cgroup version, 1 or 2."})
	gauge.Set(1)
	if unified {
		gauge.Set(2)
	}
	return gauge
}
