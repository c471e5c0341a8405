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
