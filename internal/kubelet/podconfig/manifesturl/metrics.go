package manifesturl

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	errors       *prometheus.GaugeVec
	documents    prometheus.Gauge
	retained     prometheus.Gauge
	requests     *prometheus.CounterVec
	lastResponse prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		errors: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "holdfast_manifest_url_errors",
			Help: "Number of problems of the manifest URL, by reason.",
		}, []string{"reason"}),
		documents: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_manifest_url_documents",
			Help: "Number of active documents from the manifest URL.",
		}),
		retained: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_manifest_url_documents_kept",
			Help: "Number of active documents that the last response of the manifest URL did not provide in valid form.",
		}),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "holdfast_manifest_url_requests_total",
			Help: "Requests to the manifest URL, by result: answered or failed.",
		}, []string{"result"}),
		lastResponse: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_manifest_url_last_answer_timestamp_seconds",
			Help: "Unix time of the last valid response of the manifest URL, or 0 if there was none since startup.",
		}),
	}
	if reg != nil {
		reg.MustRegister(m.errors, m.documents, m.retained, m.requests, m.lastResponse)
	}
	return m
}

func (m *metrics) count(err error) {
	result := "answered"
	if err != nil {
		result = "failed"
	}
	m.requests.WithLabelValues(result).Inc()
}

func (m *metrics) setLastResponse(at time.Time) { m.lastResponse.Set(float64(at.Unix())) }

func (m *metrics) observe(s Set) {
	m.errors.Reset()
	for _, f := range s.Problems {
		m.errors.WithLabelValues(f.Reason).Inc()
	}
	m.documents.Set(float64(len(s.Documents)))
	m.retained.Set(float64(len(s.Kept)))
}
