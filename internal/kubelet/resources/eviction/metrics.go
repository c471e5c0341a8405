package eviction

import "github.com/prometheus/client_golang/prometheus"

// metrics has upstream's names and labels.
type metrics struct {
	evictions *prometheus.CounterVec
	age       *prometheus.HistogramVec
}

func newMetrics() metrics {
	return metrics{
		evictions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_evictions", Help: "Number of evicted pods, by eviction signal.",
		}, []string{"eviction_signal"}),
		age: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_eviction_stats_age_seconds", Buckets: prometheus.DefBuckets,
			Help: "Age in seconds of the stats that caused an eviction, by eviction signal.",
		}, []string{"eviction_signal"}),
	}
}

func (m metrics) register(r prometheus.Registerer) { r.MustRegister(m.evictions, m.age) }
