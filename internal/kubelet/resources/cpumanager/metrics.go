package cpumanager

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/utils/cpuset"
)

// metrics has upstream's names and labels.
type metrics struct {
	requests, errors  prometheus.Counter
	shared, exclusive prometheus.Gauge
	perNUMA           *prometheus.GaugeVec
}

func newMetrics(registerer prometheus.Registerer) *metrics {
	m := &metrics{
		requests: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "kubelet_cpu_manager_pinning_requests_total",
			Help: "Containers that requested exclusive CPUs.",
		}),
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "kubelet_cpu_manager_pinning_errors_total",
			Help: "Requests for exclusive CPUs that could not be met.",
		}),
		shared: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "kubelet_cpu_manager_shared_pool_size_millicores",
			Help: "Size of the shared pool without the reserved CPUs, in millicores.",
		}),
		exclusive: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "kubelet_cpu_manager_exclusive_cpu_allocation_count",
			Help: "CPUs that are allocated exclusively.",
		}),
		perNUMA: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "kubelet_cpu_manager_allocation_per_numa",
			Help: "CPUs that are allocated exclusively, by NUMA node.",
		}, []string{"numa_node"}),
	}
	registerer.MustRegister(m.requests, m.errors, m.shared, m.exclusive, m.perNUMA)
	return m
}

// setPools publishes the sizes of the pools.
func (m *metrics) setPools(t topology, free, exclusive cpuset.CPUSet) {
	m.shared.Set(float64(free.Size() * 1000))
	m.exclusive.Set(float64(exclusive.Size()))
	for id, cpus := range t.numa {
		m.perNUMA.WithLabelValues(strconv.Itoa(id)).Set(float64(cpus.Intersection(exclusive).Size()))
	}
}
