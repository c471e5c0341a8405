package imagedir

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

type metrics struct {
	errors   *prometheus.GaugeVec
	imported prometheus.Gauge
}

func newMetrics(reg prometheus.Registerer) *metrics {
	m := &metrics{
		errors: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "holdfast_image_archive_errors",
			Help: "Current problems with image archives, by file.",
		}, []string{"file"}),
		imported: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_image_archives",
			Help: "Number of archives whose images are in the runtime.",
		}),
	}
	if reg != nil {
		reg.MustRegister(m.errors, m.imported)
	}
	return m
}

func (m *metrics) observe(imported int, problems []manifest.Problem) {
	m.errors.Reset()
	for _, p := range problems {
		m.errors.WithLabelValues(p.File).Inc()
	}
	m.imported.Set(float64(imported))
}
