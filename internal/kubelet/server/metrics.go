package server

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// serveMetrics serves the metrics of a registry.
func serveMetrics(from prometheus.Gatherer) http.HandlerFunc {
	return promhttp.HandlerFor(from, promhttp.HandlerOpts{
		// One broken collector must not hide all other values.
		ErrorHandling: promhttp.ContinueOnError,
	}).ServeHTTP
}

// metrics counts requests under upstream's names. The path label contains only known prefixes, so that
// clients cannot create series.
type metrics struct {
	requests   *prometheus.CounterVec
	inflight   *prometheus.GaugeVec
	duration   *prometheus.HistogramVec
	webSockets *prometheus.CounterVec
}

func newMetrics(reg prometheus.Registerer) *metrics {
	labels := []string{"method", "path", "server_type", "long_running"}
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_http_requests_total", Help: "Number of HTTP requests received since the server started.",
		}, labels),
		inflight: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "kubelet_http_inflight_requests", Help: "Number of HTTP requests in flight.",
		}, labels),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_http_requests_duration_seconds", Help: "Duration of HTTP requests in seconds.", Buckets: prometheus.DefBuckets,
		}, labels),
		webSockets: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_websocket_streaming_requests_total", Help: "Number of WebSocket streaming sessions translated for the runtime.",
		}, []string{"subresource"}),
	}
	if reg != nil {
		reg.MustRegister(m.requests, m.inflight, m.duration, m.webSockets)
	}
	return m
}

// count instruments handler. serverType is the value of the label server_type.
func (m *metrics) count(serverType string, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := pathLabel(r.URL.Path)
		// As upstream, portForward does not count as long-running: upstream's list misspells it.
		longRunning := path == "exec" || path == "attach" || path == "debug"
		labels := []string{methodLabel(r.Method), path, serverType, strconv.FormatBool(longRunning)}
		m.requests.WithLabelValues(labels...).Inc()
		inflight := m.inflight.WithLabelValues(labels...)
		inflight.Inc()
		defer inflight.Dec()
		start := time.Now()
		defer func() { m.duration.WithLabelValues(labels...).Observe(time.Since(start).Seconds()) }()
		handler.ServeHTTP(w, r)
	})
}

func methodLabel(method string) string {
	switch method {
	case http.MethodOptions, http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodDelete, http.MethodTrace, http.MethodConnect:
		return method
	default:
		return "other"
	}
}

// pathLabel returns the path label: the first element of a known path, or the first two under
// /metrics.
func pathLabel(path string) string {
	first, rest, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	switch first {
	case "metrics":
		second, _, _ := strings.Cut(rest, "/")
		switch second {
		case "cadvisor", "probes", "resource":
			return "metrics/" + second
		case "":
			return first
		default:
			return "other"
		}
	case "healthz", "pods", "stats", "run", "exec", "attach", "portForward", "containerLogs", "configz",
		"allocatedPods", "runningpods", "checkpoint", "logs", "debug", "flagz", "statusz":
		return first
	default:
		return "other"
	}
}

// checkMetrics counts the results of health checks, for /metrics/slis.
type checkMetrics struct {
	mu       sync.Mutex // serializes observations with DELETE
	registry *prometheus.Registry
	last     *prometheus.GaugeVec
	outcomes *prometheus.CounterVec
}

func newCheckMetrics() *checkMetrics {
	c := &checkMetrics{
		registry: prometheus.NewRegistry(),
		last: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "kubernetes_healthcheck", Help: "Result of the last health check: 1 if healthy, otherwise 0.",
		}, []string{"name", "type"}),
		outcomes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubernetes_healthchecks_total", Help: "Number of health checks by result.",
		}, []string{"name", "type", "status"}),
	}
	c.registry.MustRegister(c.last, c.outcomes)
	return c
}

func (c *checkMetrics) observe(check string, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value := 1.0
	status := "success"
	if err != nil {
		value = 0
		status = "error"
	}
	c.last.WithLabelValues(check, "healthz").Set(value)
	c.outcomes.WithLabelValues(check, "healthz", status).Inc()
}

// serveCheckMetrics handles /metrics/slis. DELETE resets the metrics.
func (s *Server) serveCheckMetrics(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodDelete {
		s.checks.mu.Lock()
		s.checks.last.Reset()
		s.checks.outcomes.Reset()
		s.checks.mu.Unlock()
		fmt.Fprint(w, "metrics reset\n")
		return
	}
	serveMetrics(s.checks.registry)(w, r)
}
