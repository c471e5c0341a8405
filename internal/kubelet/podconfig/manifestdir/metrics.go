package manifestdir

import (
	"github.com/prometheus/client_golang/prometheus"
)

type metrics struct {
	errors    *prometheus.GaugeVec
	documents prometheus.Gauge
	retained  prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		errors: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "holdfast_manifest_errors",
			Help: "Number of problems in the manifest directory, by file and reason.",
		}, []string{"file", "reason"}),
		documents: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_manifest_documents",
			Help: "Number of active documents in the manifest directory.",
		}),
		retained: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_manifest_documents_kept",
			Help: "Number of active documents whose file is invalid or unreadable.",
		}),
	}
	if reg != nil {
		reg.MustRegister(m.errors, m.documents, m.retained)
	}
	return m
}

func (m *metrics) observe(s Set) {
	m.errors.Reset()
	for _, f := range s.Problems {
		m.errors.WithLabelValues(f.File, f.Reason).Inc()
	}
	m.documents.Set(float64(len(s.Documents)))
	m.retained.Set(float64(len(s.Kept)))
}
