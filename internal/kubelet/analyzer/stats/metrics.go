package stats

import (
	"context"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// series is the Prometheus collector for /metrics. It exports upstream's metrics for claims and
// logs, and Holdfast's for all volumes and for ephemeral storage.
type series struct{ c *Collector }

// volumeGauge is one volume statistic, exported per claim and per volume.
type volumeGauge struct {
	perClaim  *prometheus.Desc // upstream's metric
	perVolume *prometheus.Desc // Holdfast's metric
	value     func(*statsapi.FsStats) *uint64
}

var (
	claimLabels  = []string{"namespace", "persistentvolumeclaim"}
	volumeLabels = []string{"namespace", "pod", "volume", "source", "method"}

	volumeGauges = []volumeGauge{
		newVolumeGauge("holdfast_volume_capacity_bytes", "Capacity of the volume in bytes", func(f *statsapi.FsStats) *uint64 { return f.CapacityBytes }),
		newVolumeGauge("holdfast_volume_available_bytes", "Available bytes in the volume", func(f *statsapi.FsStats) *uint64 { return f.AvailableBytes }),
		newVolumeGauge("holdfast_volume_used_bytes", "Used bytes in the volume", func(f *statsapi.FsStats) *uint64 { return f.UsedBytes }),
		newVolumeGauge("holdfast_volume_inodes", "Maximum number of inodes in the volume", func(f *statsapi.FsStats) *uint64 { return f.Inodes }),
		newVolumeGauge("holdfast_volume_inodes_free", "Free inodes in the volume", func(f *statsapi.FsStats) *uint64 { return f.InodesFree }),
		newVolumeGauge("holdfast_volume_inodes_used", "Used inodes in the volume", func(f *statsapi.FsStats) *uint64 { return f.InodesUsed }),
	}

	abnormal      = prometheus.NewDesc("kubelet_volume_stats_health_status_abnormal", "1 if the CSI driver reports an abnormal volume condition, otherwise 0", claimLabels, nil)
	volumeAge     = prometheus.NewDesc("holdfast_volume_age_seconds", "Age of the volume's stats in seconds", volumeLabels, nil)
	stale         = prometheus.NewDesc("holdfast_volume_stale", "1 if the last attempt to measure the volume failed or timed out, otherwise 0", volumeLabels, nil)
	ephemeralUsed = prometheus.NewDesc("holdfast_pod_ephemeral_storage_used_bytes", "Ephemeral storage used by the pod in bytes: writable layers, logs, local ephemeral volumes and other files that it can write", []string{"namespace", "pod"}, nil)
	logUsed       = prometheus.NewDesc("kubelet_container_log_filesystem_used_bytes", "Bytes used by the container's logs", []string{"uid", "namespace", "pod", "container"}, nil)
)

// newVolumeGauge describes the holdfast_volume_* metric name and its kubelet_volume_stats_*
// counterpart for claims.
func newVolumeGauge(name, help string, value func(*statsapi.FsStats) *uint64) volumeGauge {
	upstreamName := strings.Replace(name, "holdfast_volume_", "kubelet_volume_stats_", 1)
	return volumeGauge{
		perClaim:  prometheus.NewDesc(upstreamName, help, claimLabels, nil),
		perVolume: prometheus.NewDesc(name, help, volumeLabels, nil),
		value:     value,
	}
}

// Describe implements prometheus.Collector.
func (s series) Describe(ch chan<- *prometheus.Desc) {
	for _, f := range volumeGauges {
		ch <- f.perClaim
		ch <- f.perVolume
	}
	for _, d := range []*prometheus.Desc{abnormal, volumeAge, stale, ephemeralUsed, logUsed} {
		ch <- d
	}
}

// Collect implements prometheus.Collector. It exports only the last collection, so deleted pods
// leave no series behind.
func (s series) Collect(ch chan<- prometheus.Metric) {
	last := s.c.Latest(context.Background()) //nolint:forbidigo // a Collector has no context to pass
	if last == nil {
		return
	}
	claims := newestByClaim(last)
	send := func(d *prometheus.Desc, n float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, n, labels...)
	}

	for i := range last.Summary.Pods {
		p := &last.Summary.Pods[i]
		namespace := p.PodRef.Namespace
		pod := p.PodRef.Name
		for j := range p.VolumeStats {
			v := &p.VolumeStats[j]
			m := &last.Volumes[i][j]
			labels := []string{namespace, pod, v.Name, m.Source, string(m.Method)}
			newest := v.PVCRef != nil && claims[*v.PVCRef] == m
			for _, f := range volumeGauges {
				n := f.value(&v.FsStats)
				if n == nil {
					continue
				}
				send(f.perVolume, float64(*n), labels...)
				if newest {
					send(f.perClaim, float64(*n), v.PVCRef.Namespace, v.PVCRef.Name)
				}
			}
			if newest && m.Abnormal != nil {
				isAbnormal := 0.0
				if *m.Abnormal != "" {
					isAbnormal = 1
				}
				send(abnormal, isAbnormal, v.PVCRef.Namespace, v.PVCRef.Name)
			}
			send(volumeAge, time.Since(m.AsOf()).Seconds(), labels...)
			isStale := 0.0
			if m.Stale {
				isStale = 1
			}
			send(stale, isStale, labels...)
		}

		if e := p.EphemeralStorage; e != nil && e.UsedBytes != nil {
			send(ephemeralUsed, float64(*e.UsedBytes), namespace, pod)
		}
		for j := range p.Containers {
			if l := p.Containers[j].Logs; l != nil && l.UsedBytes != nil {
				send(logUsed, float64(*l.UsedBytes), p.PodRef.UID, namespace, pod, p.Containers[j].Name)
			}
		}
	}
}

// newestByClaim returns the most recent measurement of each claim. Each pod that uses a claim has
// its own measurement.
func newestByClaim(c *Collection) map[statsapi.PVCReference]*podvolumes.Measurement {
	newest := map[statsapi.PVCReference]*podvolumes.Measurement{}
	for i := range c.Summary.Pods {
		for j, v := range c.Summary.Pods[i].VolumeStats {
			if v.PVCRef == nil {
				continue
			}
			m := &c.Volumes[i][j]
			other := newest[*v.PVCRef]
			if other == nil || m.Time.After(other.Time) {
				newest[*v.PVCRef] = m
			}
		}
	}
	return newest
}
