package cri

import (
	"context"
	"strings"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Operations records CRI calls under upstream's metric names. It is safe for concurrent use and may
// serve several connections.
type Operations struct {
	calls           *prometheus.CounterVec
	failed          *prometheus.CounterVec
	duration        *prometheus.HistogramVec
	sandboxDuration *prometheus.HistogramVec
	sandboxFailed   *prometheus.CounterVec
}

// NewOperations registers the metrics with to, unless it is nil.
func NewOperations(to prometheus.Registerer) *Operations {
	operation := []string{"operation_type"}
	handler := []string{"runtime_handler"}
	o := &Operations{
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_runtime_operations_total", Help: "Calls to the container runtime, by operation.",
		}, operation),
		failed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_runtime_operations_errors_total", Help: "Failed calls to the container runtime, by operation.",
		}, operation),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_runtime_operations_duration_seconds", Help: "Duration of calls to the container runtime, by operation.",
			Buckets: prometheus.ExponentialBuckets(.005, 2.5, 14),
		}, operation),
		sandboxDuration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_run_podsandbox_duration_seconds", Help: "How long it took to start a sandbox, by the handler of its RuntimeClass.",
			Buckets: prometheus.DefBuckets,
		}, handler),
		sandboxFailed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_run_podsandbox_errors_total", Help: "Sandboxes that did not start, by the handler of their RuntimeClass.",
		}, handler),
	}
	if to != nil {
		to.MustRegister(o.calls, o.failed, o.duration, o.sandboxDuration, o.sandboxFailed)
	}
	return o
}

// Option returns the dial option that instruments a connection.
func (o *Operations) Option() grpc.DialOption { return grpc.WithChainUnaryInterceptor(o.count) }

func (o *Operations) count(ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
	began := time.Now()
	err := invoke(ctx, method, req, reply, conn, opts...)
	if name, ok := operation(method); ok {
		duration := time.Since(began).Seconds()
		o.calls.WithLabelValues(name).Inc()
		o.duration.WithLabelValues(name).Observe(duration)
		if err != nil {
			o.failed.WithLabelValues(name).Inc()
		}
		if sandbox, ok := req.(*runtimeapi.RunPodSandboxRequest); ok {
			o.sandboxDuration.WithLabelValues(sandbox.GetRuntimeHandler()).Observe(duration)
			if err != nil {
				o.sandboxFailed.WithLabelValues(sandbox.GetRuntimeHandler()).Inc()
			}
		}
	}
	return err
}

// operation returns upstream's name for a CRI method, or false for a method of another service. For
// example, /runtime.v1.RuntimeService/RunPodSandbox becomes run_podsandbox.
func operation(method string) (string, bool) {
	method, ok := strings.CutPrefix(method, "/runtime.v1.")
	_, method, named := strings.Cut(method, "/")
	if !ok || !named {
		return "", false
	}
	if method == "UpdateContainerResources" {
		return "update_container", true
	}
	var name strings.Builder
	for i, c := range strings.ReplaceAll(method, "PodSandbox", "Podsandbox") {
		if unicode.IsUpper(c) && i > 0 {
			name.WriteByte('_')
		}
		name.WriteRune(unicode.ToLower(c))
	}
	return name.String(), true
}
