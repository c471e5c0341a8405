package offsite

import "github.com/prometheus/client_golang/prometheus"

// Gauge returns the metric with the time of the last backup. It reads the status only when it is scraped.
func (s *Scheduler) Gauge() prometheus.GaugeFunc {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "holdfast_backup_last_success_timestamp_seconds",
		Help: "Start of the last backup that stored the node's state in its repository, or 0 if there is none",
	}, func() float64 {
		status, _ := s.state()
		if status.Succeeded.IsZero() {
			return 0
		}
		return float64(status.Succeeded.Unix())
	})
}
