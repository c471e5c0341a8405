package dra

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// anyDriver is the label value under which each claim counts once, whatever its drivers.
const anyDriver = "<any>"

// metrics has upstream's names, labels and buckets.
type metrics struct {
	operations *prometheus.HistogramVec
	calls      *prometheus.HistogramVec
}

func newMetrics(registerer prometheus.Registerer, inUse func() map[string]int) *metrics {
	buckets := prometheus.ExponentialBucketsRange(0.1, 40, 15)
	m := &metrics{
		operations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "dra_operations_duration_seconds",
			Help:    "Duration in seconds of preparing or unpreparing all ResourceClaims of a pod.",
			Buckets: buckets,
		}, []string{"operation_name", "is_error"}),
		calls: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "dra_grpc_operations_duration_seconds",
			Help:    "Duration in seconds of calls to DRA drivers.",
			Buckets: buckets,
		}, []string{"driver_name", "method_name", "grpc_status_code"}),
	}
	desc := prometheus.NewDesc("dra_resource_claims_in_use",
		"Number of ResourceClaims in use on the node, by driver. The driver <any> counts each claim once.", []string{"driver_name"}, nil)
	registerer.MustRegister(m.operations, m.calls, prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		for driver, count := range inUse() {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(count), driver)
		}
	}))
	return m
}

func (m *metrics) observeOperation(name string, start time.Time, err error) {
	m.operations.WithLabelValues(name, strconv.FormatBool(err != nil)).Observe(time.Since(start).Seconds())
}

// interceptor measures the calls to a driver.
func (m *metrics) interceptor(driver string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		start := time.Now()
		err := invoke(ctx, method, request, reply, conn, options...)
		m.calls.WithLabelValues(driver, method, status.Code(err).String()).Observe(time.Since(start).Seconds())
		return err
	}
}

// claimsInUse counts the recorded claims by driver. It includes those that were prepared before the
// kubelet started, which upstream omits.
func (m *Manager) claimsInUse() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := map[string]int{anyDriver: len(m.mu.claims)}
	for _, c := range m.mu.claims {
		for driver := range c.DriverState {
			counts[driver]++
		}
	}
	return counts
}
