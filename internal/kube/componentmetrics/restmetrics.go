package componentmetrics

import (
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Requests records the requests of API clients. It is safe for concurrent use.
type Requests struct {
	total    *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// NewRequests registers the metrics with to.
func NewRequests(to prometheus.Registerer) *Requests {
	r := &Requests{
		total: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "rest_client_requests_total", Help: "Requests to the API, by status code, method and host.",
		}, []string{"code", "method", "host"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "rest_client_request_duration_seconds", Help: "Time until the API server's response headers arrived, by method and host.",
			Buckets: []float64{.005, .025, .1, .25, .5, 1, 2, 4, 8, 15, 30, 60},
		}, []string{"verb", "host"}),
	}
	to.MustRegister(r.total, r.duration)
	return r
}

// Wrap instruments a RoundTripper. Pass it to rest.Config.Wrap.
func (r *Requests) Wrap(next http.RoundTripper) http.RoundTripper {
	return roundTripper{requests: r, next: next}
}

type roundTripper struct {
	requests *Requests
	next     http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t roundTripper) RoundTrip(req *http.Request) (*http.Response, error) {
	start := time.Now()
	resp, err := t.next.RoundTrip(req)
	t.requests.duration.WithLabelValues(req.Method, req.URL.Host).Observe(time.Since(start).Seconds())
	code := "<error>" // upstream's label for a request without a response
	if err == nil {
		code = strconv.Itoa(resp.StatusCode)
	}
	t.requests.total.WithLabelValues(code, req.Method, req.URL.Host).Inc()
	return resp, err
}

// WrappedRoundTripper lets client-go close the underlying idle connections.
func (t roundTripper) WrappedRoundTripper() http.RoundTripper { return t.next }
