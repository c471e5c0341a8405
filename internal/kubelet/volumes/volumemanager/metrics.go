package volumemanager

import (
	"errors"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// totals describes the gauge of volume counts, which is computed at scrape time.
var totals = prometheus.NewDesc("volume_manager_total_volumes",
	"Number of volumes that are desired (desired_state_of_world) and mounted (actual_state_of_world), by plugin.", []string{"plugin_name", "state"}, nil)

// collector exports the volume counts under upstream's metric name.
type collector struct{ m *Manager }

// Describe implements prometheus.Collector.
func (c collector) Describe(to chan<- *prometheus.Desc) { to <- totals }

// Collect implements prometheus.Collector.
func (c collector) Collect(to chan<- prometheus.Metric) {
	type key struct{ plugin, state string }
	counts := map[key]int{}
	c.m.mu.Lock()
	for _, st := range c.m.mu.pods {
		for _, plugin := range st.plugins {
			counts[key{plugin, "desired_state_of_world"}]++
		}
		for _, v := range st.volumes {
			if v.verified || v.complete {
				counts[key{v.plugin, "actual_state_of_world"}]++
			}
		}
	}
	c.m.mu.Unlock()
	for k, n := range counts {
		to <- prometheus.MustNewConstMetric(totals, prometheus.GaugeValue, float64(n), k.plugin, k.state)
	}
}

// pluginName returns upstream's label for a kind of volume. driver is that of a CSI volume, or "".
func pluginName(kind podvolumes.Kind, driver string) string {
	name := strings.Replace(string(kind), "~", "/", 1)
	if driver == "" {
		return name
	}
	return name + ":" + driver
}

func pluginOf(v *podvolumes.Volume) string {
	if v.CSI == nil {
		return pluginName(v.Kind, "")
	}
	return pluginName(v.Kind, v.CSI.Driver)
}

// desiredPlugins returns the plugin of each of a pod's volumes. It omits a claim that was never
// resolved, whose plugin is unknown.
func desiredPlugins(resolved []resolution, actual map[podvolumes.ID]volumeState) map[podvolumes.ID]string {
	plugins := make(map[podvolumes.ID]string, len(resolved))
	for _, r := range resolved {
		switch have, exists := actual[r.id]; {
		case r.volume != nil:
			plugins[r.id] = pluginOf(r.volume)
		case exists:
			plugins[r.id] = have.plugin
		case r.kind != "":
			plugins[podvolumes.ID{Kind: r.kind, Dir: r.name}] = pluginName(r.kind, "")
		}
	}
	return plugins
}

// metrics are upstream's series about volume operations.
type metrics struct {
	operations                       *prometheus.HistogramVec
	reconstructed, reconstructErrors prometheus.Counter
}

func newMetrics() metrics {
	return metrics{
		operations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "storage_operation_duration_seconds", Help: "Duration in seconds of volume operations, by plugin and status.",
			Buckets: []float64{.1, .25, .5, 1, 2.5, 5, 10, 15, 25, 50, 120, 300, 600},
		}, []string{"volume_plugin", "operation_name", "status", "migrated"}),
		reconstructed: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "reconstruct_volume_operations_total", Help: "Number of volumes that were found on disk at startup.",
		}),
		reconstructErrors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "reconstruct_volume_operations_errors_total", Help: "Number of failures to list or identify the volumes on disk at startup.",
		}),
	}
}

func (m metrics) observeReconstruction(found []podvolumes.Found, err error) {
	m.reconstructed.Add(float64(len(found)))
	if err != nil {
		m.reconstructErrors.Inc()
	}
	for _, f := range found {
		if f.Kind == podvolumes.CSI && f.Driver == "" {
			m.reconstructErrors.Inc()
		}
	}
}

// observeStep records a step under upstream's name for it, if there is one. before is the state of its volume.
func (m metrics) observeStep(s step, before volumeState, start time.Time, err error) {
	waiting, _ := errors.AsType[*podvolumes.WaitingError](err)
	switch {
	case s.op == setUp && waiting != nil && waiting.Ref.Kind == podvolumes.RefVolumeAttachment:
		m.observe(pluginOf(s.volume), "verify_controller_attached_volume", start, err)
	case s.op == setUp && s.id.Kind == podvolumes.CSI && before.verified && err == nil:
		// Such a volume is set up periodically, which for most drivers does nothing.
	case s.op == setUp && s.id.Block:
		m.observe(pluginOf(s.volume), "map_volume", start, err)
	case s.op == setUp:
		m.observe(pluginOf(s.volume), "volume_mount", start, err)
	case s.op == grow:
		m.observe(pluginOf(s.volume), "volume_fs_resize", start, err)
	case s.op == tearDown && s.id.Block:
		m.observe(before.plugin, "unmap_volume", start, err)
	case s.op == tearDown:
		m.observe(before.plugin, "volume_unmount", start, err)
	}
}

func (m metrics) observe(plugin, operation string, start time.Time, err error) {
	status := "success"
	if err != nil {
		status = "fail-unknown"
	}
	m.operations.WithLabelValues(plugin, operation, status, "false").Observe(time.Since(start).Seconds())
}
