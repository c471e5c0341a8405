package collector

import "github.com/prometheus/client_golang/prometheus"

// metrics are the collector's metrics. All but orphans have upstream's names and labels.
type metrics struct {
	volumesDeleted, volumesFailed       *prometheus.CounterVec
	claimsDeleted, claimsFailed         prometheus.Counter
	finalizersRemoved, finalizersFailed prometheus.Counter
	orphans                             prometheus.Gauge
}

func newMetrics(to prometheus.Registerer) *metrics {
	m := &metrics{
		volumesDeleted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolume_delete_total",
			Help: "Volumes deleted because their node is gone, by the phase they were in.",
		}, []string{"phase"}),
		volumesFailed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolume_delete_failed_total",
			Help: "Failed attempts to delete a volume, by the phase it was in.",
		}, []string{"phase"}),
		claimsDeleted: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolumeclaim_delete_total",
			Help: "Claims deleted because the node of their volume is gone.",
		}),
		claimsFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolumeclaim_delete_failed_total",
			Help: "Failed attempts to delete a claim.",
		}),
		finalizersRemoved: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolume_finalizer_remove_total",
			Help: "Deleted CSI volumes whose provisioner's finalizer was removed because their node is gone.",
		}),
		finalizersFailed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "local_volume_node_cleanup_persistentvolume_finalizer_remove_failed_total",
			Help: "Failed attempts to remove the finalizer of a CSI volume.",
		}),
		orphans: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "holdfast_node_cleanup_orphaned_volumes",
			Help: "Volumes of the configured classes whose node is gone, including those that are retained.",
		}),
	}
	to.MustRegister(m.volumesDeleted, m.volumesFailed, m.claimsDeleted, m.claimsFailed, m.finalizersRemoved, m.finalizersFailed, m.orphans)
	return m
}
