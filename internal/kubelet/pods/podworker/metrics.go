package podworker

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
)

// metrics are the worker metrics, named as upstream.
type metrics struct {
	steps      *prometheus.HistogramVec
	waits      prometheus.Histogram
	containers prometheus.Histogram
}

// newMetrics creates the metrics and registers them with to, unless it is nil.
func newMetrics(to prometheus.Registerer) *metrics {
	m := &metrics{
		steps: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_pod_worker_duration_seconds", Help: "Duration of a pod sync, by operation: create, sync or kill.",
			Buckets: prometheus.DefBuckets,
		}, []string{"operation_type"}),
		waits: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubelet_pod_worker_start_duration_seconds", Help: "Time from first seeing a pod to starting its worker.",
			Buckets: prometheus.DefBuckets,
		}),
		containers: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "kubelet_containers_per_pod_count", Help: "Number of containers per started pod.",
			Buckets: prometheus.ExponentialBuckets(1, 2, 5),
		}),
	}
	if to != nil {
		to.MustRegister(m.steps, m.waits, m.containers)
	}
	return m
}

// observeStart records a worker's first step.
func (m *metrics) observeStart(j *job, createdAt time.Time) {
	m.waits.Observe(time.Since(createdAt).Seconds())
	if j.pod != nil {
		m.containers.Observe(float64(len(j.pod.Spec.Containers)))
	}
}

// observeStep records the duration of a step that began at start.
func (m *metrics) observeStep(j *job, start time.Time) {
	kind := "sync"
	switch {
	case j.state >= lifecycle.Terminating:
		kind = "kill"
	case j.first:
		kind = "create"
	}
	m.steps.WithLabelValues(kind).Observe(time.Since(start).Seconds())
}
