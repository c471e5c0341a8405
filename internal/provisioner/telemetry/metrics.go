// Package telemetry provides the provisioner's events and metrics: upstream's metrics with their
// names and labels, and the state of the volumes. It is safe for concurrent use.
package telemetry

import (
	"cmp"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

// upstream is the prefix of the names of upstream's metrics.
const upstream = "local_volume_provisioner_"

// Metrics are the metrics of one provisioner.
type Metrics struct {
	// Running, Succeeded and Failed count the cleanings in this process. Succeeded and Failed only
	// increase, but are gauges, as upstream's are.
	Running, Succeeded, Failed prometheus.Gauge
	// ConfigValid is 0 while the configuration on disk is invalid, else 1.
	ConfigValid prometheus.Gauge
	// PodsVisible is 0 while the kubelet's pods directory cannot be read, else 1.
	PodsVisible prometheus.Gauge
	// DiskMissing marks the PVs whose disk is gone or replaced, and WipePending those that wait for their wipe.
	DiskMissing, WipePending Condition
	// Conditions has the condition of each PV, of a disk or of a directory.
	Conditions Conditions

	capacity, volumes, volumeBytes                              *prometheus.GaugeVec
	discovered, deleted, deleteFailed, requests, requestsFailed *prometheus.CounterVec
	discoveryTime, deleteTime, requestTime                      *prometheus.HistogramVec
}

// New registers the metrics with to, unless that is nil.
func New(to prometheus.Registerer) *Metrics {
	f := promauto.With(to)
	gauge := func(name, help string, labels ...string) *prometheus.GaugeVec {
		return f.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, labels)
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return f.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	histogram := func(name, help string, labels ...string) *prometheus.HistogramVec {
		return f.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help}, labels)
	}
	m := &Metrics{
		Running:        gauge(upstream+"proctable_running", "Cleanings running in this process.").With(nil),
		Succeeded:      gauge(upstream+"proctable_succeeded", "Cleanings in this process that succeeded.").With(nil),
		Failed:         gauge(upstream+"proctable_failed", "Cleanings in this process that failed.").With(nil),
		capacity:       gauge(upstream+"persistentvolume_capacity_bytes", "Size of the volumes that are present and have a PV.", "mode"),
		discovered:     counter(upstream+"persistentvolume_discovery_total", "PVs created.", "mode"),
		discoveryTime:  histogram(upstream+"persistentvolume_discovery_duration_seconds", "Time to record a volume and create its PV.", "mode"),
		deleted:        counter(upstream+"persistentvolume_delete_total", "Released PVs cleaned and deleted.", "mode", "type"),
		deleteFailed:   counter(upstream+"persistentvolume_delete_failed_total", "Failures to clean a volume or delete its released PV.", "mode", "type"),
		deleteTime:     histogram(upstream+"persistentvolume_delete_duration_seconds", "Time from the start of a cleaning to the deletion of the PV.", "mode", "type", "capacity", "cleanup_command"),
		requests:       counter(upstream+"apiserver_requests_total", "Requests to create or delete an object.", "method"),
		requestsFailed: counter(upstream+"apiserver_requests_failed_total", "Requests to create or delete an object that failed.", "method"),
		requestTime:    histogram(upstream+"apiserver_requests_duration_seconds", "Duration of requests to create or delete an object.", "method"),

		ConfigValid: gauge("holdfast_provisioner_config_valid", "Whether the configuration on disk is the active one.").With(nil),
		PodsVisible: gauge("holdfast_provisioner_pods_visible", "Whether the provisioner can see which volumes the kubelet's pods use.").With(nil),
		volumes:     gauge("holdfast_provisioner_volumes", "Entries of the discovery directories, and volumes that have vanished.", "class", "state"),
		volumeBytes: gauge("holdfast_provisioner_volume_bytes", "Size of the entries of the discovery directories.", "class", "state"),

		DiskMissing: Condition{gauge("holdfast_provisioner_disk_missing", "1 for a PV whose path leads to no disk or to another disk.", "class", "persistentvolume")},
		WipePending: Condition{gauge("holdfast_provisioner_wipe_pending", "1 for a released PV until its disk is wiped.", "class", "persistentvolume")},
		Conditions:  Conditions{gauge("holdfast_provisioner_volume_condition", "1 for a PV that needs attention, with the reason of its event.", "class", "persistentvolume", "condition")},
	}
	m.ConfigValid.Set(1)
	m.PodsVisible.Set(1)
	return m
}

// A Condition is a gauge that has a series only for the PVs that are in that condition.
type Condition struct{ gauge *prometheus.GaugeVec }

// Update records whether the condition holds for a volume whose status has changed.
func (c Condition) Update(from, to lifecycle.Status, holds bool) {
	if !holds || from.Class != to.Class || from.PV != to.PV {
		c.gauge.DeleteLabelValues(from.Class, from.PV)
	}
	if holds {
		c.gauge.WithLabelValues(to.Class, to.PV).Set(1)
	}
}

// A VolumeCondition says why a PV needs attention. Reason is the reason of the event, or "" if it needs none.
type VolumeCondition struct{ Class, PV, Reason string }

// Conditions is a gauge that has a series for each PV that needs attention. The zero value exports nothing.
type Conditions struct{ gauge *prometheus.GaugeVec }

// Update replaces the condition of a volume.
func (c Conditions) Update(from, to VolumeCondition) {
	if c.gauge == nil || from == to {
		return
	}
	c.gauge.DeleteLabelValues(from.Class, from.PV, from.Reason)
	if to.PV != "" && to.Reason != "" {
		c.gauge.WithLabelValues(to.Class, to.PV, to.Reason).Set(1)
	}
}

// StatusChanged moves a volume between the gauges. A zero status means no volume.
func (m *Metrics) StatusChanged(from, to lifecycle.Status) {
	m.add(from, -1)
	m.add(to, 1)
}

func (m *Metrics) add(s lifecycle.Status, n float64) {
	if s.State == "" {
		return
	}
	m.volumes.WithLabelValues(s.Class, string(s.State)).Add(n)
	m.volumeBytes.WithLabelValues(s.Class, string(s.State)).Add(n * float64(s.Bytes))
	if s.PV != "" {
		m.capacity.WithLabelValues(string(s.Mode)).Add(n * float64(s.Bytes))
	}
}

// Request counts a request that began at start; method is create or delete.
func (m *Metrics) Request(method string, start time.Time, err error) {
	m.requests.WithLabelValues(method).Inc()
	m.requestTime.WithLabelValues(method).Observe(time.Since(start).Seconds())
	if err != nil {
		m.requestsFailed.WithLabelValues(method).Inc()
	}
}

// Discovered counts a new PV.
func (m *Metrics) Discovered(pv *v1.PersistentVolume, start time.Time) {
	mode := string(localpv.Mode(pv))
	m.discovered.WithLabelValues(mode).Inc()
	m.discoveryTime.WithLabelValues(mode).Observe(time.Since(start).Seconds())
}

// Deleted counts the deletion of the released PV of a wiped volume.
func (m *Metrics) Deleted(pv *v1.PersistentVolume, r lifecycle.Record) {
	mode, by := deleteLabels(r)
	m.deleted.WithLabelValues(mode, by).Inc()
	if r.Proof == nil {
		return
	}
	command := r.Proof.Method
	if len(r.Class.BlockCleanerCommand) > 0 {
		command = r.Class.BlockCleanerCommand[0] // as upstream, for filesystems too
	}
	capacity := capacityLabel(pv.Spec.Capacity.Storage().Value())
	elapsed := time.Since(r.Proof.Started)
	m.deleteTime.WithLabelValues(mode, by, capacity, command).Observe(elapsed.Seconds())
}

// DeleteFailed counts a failure to clean a volume or to delete its released PV.
func (m *Metrics) DeleteFailed(r lifecycle.Record) {
	m.deleteFailed.WithLabelValues(deleteLabels(r)).Inc()
}

func deleteLabels(r lifecycle.Record) (mode, by string) {
	mode = cmp.Or(string(r.Identity.Kind), "unknown")
	by = "process"
	wasWipedByJob := r.Proof != nil && r.Proof.Job != ""
	if r.Job != "" || wasWipedByJob {
		by = "job"
	}
	return mode, by
}

// capacityLabel rounds bytes up to a multiple of 500 GiB.
func capacityLabel(bytes int64) string {
	const step = 500 << 30
	return fmt.Sprintf("%dG", (bytes+step-1)/step*500)
}
