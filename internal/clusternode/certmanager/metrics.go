package certmanager

import (
	"crypto/tls"
	"math"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// managerMetrics are the metrics of one certificate. The zero value records nothing.
type managerMetrics struct {
	registry      prometheus.Registerer
	ttlName       string               // name of the remaining lifetime gauge
	errors        prometheus.Counter   // failed attempts
	ageAtRotation prometheus.Histogram // the previous certificate's age at rotation, in seconds
}

// clientMetrics registers the metrics of the client certificate. Its names and those of
// serverMetrics are upstream's, which is why they differ in form.
func clientMetrics(r prometheus.Registerer) managerMetrics {
	return registered(managerMetrics{
		registry: r,
		ttlName:  "kubelet_certificate_manager_client_ttl_seconds",
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "kubelet_certificate_manager_client_expiration_renew_errors", Help: "Failed attempts to renew the client certificate.",
		}),
	})
}

func serverMetrics(r prometheus.Registerer) managerMetrics {
	return registered(managerMetrics{
		registry: r,
		ttlName:  "kubelet_certificate_manager_server_ttl_seconds",
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "kubelet_server_expiration_renew_errors", Help: "Failed attempts to renew the serving certificate.",
		}),
		ageAtRotation: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "kubelet_certificate_manager_server_rotation_seconds",
			Help:    "Seconds between the start of a serving certificate's validity and that of its successor.",
			Buckets: []float64{60, 3600, 14400, 86400, 604800, 2592000, 7776000, 15552000, 31104000, 124416000},
		}),
	})
}

func registered(m managerMetrics) managerMetrics {
	m.registry.MustRegister(m.errors)
	if m.ageAtRotation != nil {
		m.registry.MustRegister(m.ageAtRotation)
	}
	return m
}

// registerTTL registers the gauge of the certificate's remaining lifetime.
func (m managerMetrics) registerTTL(mgr *manager) {
	if m.registry == nil {
		return
	}
	m.registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: m.ttlName, Help: "Seconds until the certificate expires; negative once it has; +Inf without one.",
	}, func() float64 {
		c := mgr.get()
		if c == nil {
			return math.Inf(1)
		}
		return math.Trunc(time.Until(c.Leaf.NotAfter).Seconds())
	}))
}

func (m managerMetrics) failed() {
	if m.errors != nil {
		m.errors.Inc()
	}
}

func (m managerMetrics) renewed(before *tls.Certificate) {
	if m.ageAtRotation != nil && before != nil {
		m.ageAtRotation.Observe(time.Since(before.Leaf.NotBefore).Seconds())
	}
}
