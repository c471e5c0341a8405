package scrape

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// metrics holds the request metrics, under upstream's names.
type metrics struct {
	tick        prometheus.Histogram
	duration    *prometheus.HistogramVec
	requests    *prometheus.CounterVec
	lastRequest *prometheus.GaugeVec
}

func newMetrics(cfg *Config) *metrics {
	m := &metrics{
		tick: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "metrics_server_manager_tick_duration_seconds", Help: "Duration of the slowest scrape of each period.", Buckets: tickBuckets(cfg.Resolution),
		}),
		duration: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "metrics_server_kubelet_request_duration_seconds", Help: "How long scrapes of a node took.",
		}, []string{"node"}),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "metrics_server_kubelet_request_total", Help: "Number of scrapes, excluding failed ones of nodes that are new or not ready.",
		}, []string{"success"}),
		lastRequest: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "metrics_server_kubelet_last_request_time_seconds", Help: "When this replica last scraped a node, in Unix time.",
		}, []string{"node"}),
	}
	cfg.Registerer.MustRegister(m.tick, m.duration, m.requests, m.lastRequest, newCollector(cfg.Store))
	return m
}

// tickBuckets returns the default buckets, extended around the period if it exceeds them.
func tickBuckets(period time.Duration) []float64 {
	buckets := slices.Clone(prometheus.DefBuckets)
	if last, p := slices.Max(buckets), period.Seconds(); p > last {
		buckets = append(buckets, (last+p)/2, p, 1.5*p, 2*p)
	}
	return buckets
}

func (m *metrics) observe(status *v1alpha1.ScrapeStatus) {
	m.duration.WithLabelValues(status.Name).Observe(status.Duration.Seconds())
	m.lastRequest.WithLabelValues(status.Name).Set(float64(status.LastScrape.Unix()))
	if status.State != v1alpha1.Waiting {
		m.requests.WithLabelValues(strconv.FormatBool(status.State == v1alpha1.OK)).Inc()
	}
}

func (m *metrics) forget(node string) {
	m.duration.DeleteLabelValues(node)
	m.lastRequest.DeleteLabelValues(node)
}

// A collector derives its series from the store on each collection, so none outlives its node.
type collector struct {
	descriptions
	store *store.Store

	points, trust, status, nodePoints, age *prometheus.Desc
}

func newCollector(s *store.Store) *collector {
	c := &collector{store: s}
	c.points = c.add("metrics_server_storage_points", "Nodes and containers whose usage is served.", "type")
	c.trust = c.add("metrics_server_kubelet_trust_nodes", "Nodes by how their certificate was last verified.", "trust")
	c.status = c.add("metrics_server_node_scrape_status", "1 for a node's state, with the reason for its failure or warning.", "node", "state", "reason")
	c.nodePoints = c.add("metrics_server_node_points", "The node and its containers, if their usage is served.", "node")
	c.age = c.add("metrics_server_node_sample_age_seconds", "Time since a node was last scraped successfully.", "node")
	return c
}

// descriptions holds the descriptors of one collector.
type descriptions []*prometheus.Desc

func (all *descriptions) add(name, help string, labels ...string) *prometheus.Desc {
	d := prometheus.NewDesc(name, help, labels, nil)
	*all = append(*all, d)
	return d
}

func (all *descriptions) Describe(out chan<- *prometheus.Desc) {
	for _, d := range *all {
		out <- d
	}
}

// gauges emits values, skipping unknown ones.
type gauges chan<- prometheus.Metric

func (out gauges) send(d *prometheus.Desc, value int64, labels ...string) {
	if value == store.Unknown {
		return
	}
	// An invalid label value drops only its own series, not the whole page.
	if m, err := prometheus.NewConstMetric(d, prometheus.GaugeValue, float64(value), labels...); err == nil {
		out <- m
	}
}

func (c *collector) Collect(metrics chan<- prometheus.Metric) {
	out := gauges(metrics)
	var nodes, containers int64
	trust := map[v1alpha1.Trust]int64{v1alpha1.Insecure: 0}
	for _, r := range c.store.Records() {
		nodePoints, containerPoints := r.Snapshot.Points()
		nodes += int64(nodePoints)
		containers += int64(containerPoints)
		status := &r.Status
		reason := reasonOf(cmp.Or(status.Failure, status.Warning))
		out.send(c.status, 1, status.Name, string(status.State), string(reason))
		out.send(c.nodePoints, int64(nodePoints+containerPoints), status.Name)
		if !status.LastSuccess.IsZero() {
			trust[status.Trust]++
			out.send(c.age, int64(time.Since(status.LastSuccess).Seconds()), status.Name)
		}
	}

	out.send(c.points, nodes, "node")
	out.send(c.points, containers, "container")
	for how, count := range trust {
		out.send(c.trust, count, string(how))
	}
}

type storageCollector struct {
	descriptions
	store *store.Store
	runs  func(node, namespace, pod string) bool

	ephemeral, used, capacity, available, inodesUsed, inodes, inodesFree *prometheus.Desc
}

// NewStorageCollector returns a collector for volumes and ephemeral storage. Unlike a Scraper's
// metrics, its series name every pod and claim, and grow with their number. A kubelet's stats are
// used only for pods that are bound to its node.
func NewStorageCollector(s *store.Store, runs func(node, namespace, pod string) bool) prometheus.Collector {
	c := &storageCollector{store: s, runs: runs}
	c.ephemeral = c.add("metrics_server_pod_ephemeral_storage_used_bytes", "A pod's writable layers, logs and local volumes.", "node", "namespace", "pod")
	volume := []string{"node", "namespace", "persistentvolumeclaim"}
	c.used = c.add("metrics_server_volume_used_bytes", "Space used on a persistent volume.", volume...)
	c.capacity = c.add("metrics_server_volume_capacity_bytes", "Size of a persistent volume.", volume...)
	c.available = c.add("metrics_server_volume_available_bytes", "Space left on a persistent volume.", volume...)
	c.inodesUsed = c.add("metrics_server_volume_inodes_used", "Inodes used on a persistent volume.", volume...)
	c.inodes = c.add("metrics_server_volume_inodes", "Inodes of a persistent volume.", volume...)
	c.inodesFree = c.add("metrics_server_volume_inodes_free", "Inodes left on a persistent volume.", volume...)
	return c
}

func (c *storageCollector) Collect(metrics chan<- prometheus.Metric) {
	c.store.Demand(store.AllNodes)
	for _, r := range c.store.Records() {
		if r.Disk != nil {
			c.collectDisk(metrics, r.Status.Name, r.Disk)
		}
	}
}

func (c *storageCollector) collectDisk(out gauges, node string, disk *store.Disk) {
	sent := map[[3]string]bool{} // pods may share a claim
	for _, pod := range disk.Pods {
		if !c.runs(node, pod.Namespace, pod.Name) {
			continue
		}
		out.send(c.ephemeral, pod.EphemeralBytes, node, pod.Namespace, pod.Name)
		for _, v := range pod.Volumes {
			labels := [3]string{node, pod.Namespace, v.Claim}
			if sent[labels] {
				continue
			}
			sent[labels] = true
			out.send(c.used, v.UsedBytes, labels[:]...)
			out.send(c.capacity, v.CapacityBytes, labels[:]...)
			out.send(c.available, v.AvailableBytes, labels[:]...)
			out.send(c.inodesUsed, v.InodesUsed, labels[:]...)
			out.send(c.inodes, v.Inodes, labels[:]...)
			out.send(c.inodesFree, v.InodesFree, labels[:]...)
		}
	}
}
