package credentialprovider

import "github.com/prometheus/client_golang/prometheus"

// metrics has upstream's names and labels.
type metrics struct {
	errors   *prometheus.CounterVec
	duration *prometheus.HistogramVec
}

// newMetrics creates the metrics and registers them with registerer, if it is not nil. hash is the
// configuration's hash.
func newMetrics(registerer prometheus.Registerer, hash string) metrics {
	m := metrics{
		errors: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_credential_provider_plugin_errors_total",
			Help: "Number of failed image credential provider plugin executions.",
		}, []string{"plugin_name"}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "kubelet_credential_provider_plugin_duration",
			Help: "Duration in seconds of image credential provider plugin executions.",
		}, []string{"plugin_name"}),
	}
	if registerer != nil {
		info := prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "kubelet_credential_provider_config_info",
			Help: "Hash of the active image credential provider configuration.",
		}, []string{"hash"})
		info.WithLabelValues(hash).Set(1)
		registerer.MustRegister(m.errors, m.duration, info)
	}
	return m
}
