package dashboard

import (
	"context"
	"net/url"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	kubeletv1beta1 "k8s.io/kubelet/config/v1beta1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

type nodeRow struct {
	*v1.Node
	Status, Scrape    state
	Pods              int
	CPU, Memory, Disk *bar

	failure *v1alpha1.Failure // of its scrape
}

// nodeRows returns the table of nodes, in the requested order.
func (c *cluster) nodeRows(ctx context.Context, p *page, nodes []*v1.Node) []nodeRow {
	rows := make([]nodeRow, len(nodes))
	byName := make(map[string]*nodeRow, len(nodes))
	for i, node := range nodes {
		rows[i] = nodeRow{Node: node, Status: nodeState(node)}
		byName[node.Name] = &rows[i]
	}
	for _, u := range listMetrics[v1alpha1.NodeUsage](ctx, c, p, "", v1alpha1.NodeUsages, url.Values{v1alpha1.ParamDetails: {"true"}}) {
		if row := byName[u.Name]; row != nil {
			row.setUsage(&u.NodeStats)
		}
	}
	for _, s := range listMetrics[v1alpha1.NodeScrape](ctx, c, p, "", v1alpha1.NodeScrapes, nil) {
		if row := byName[s.Name]; row != nil {
			row.setScrape(&s.Status)
		}
	}
	if key := map[string]func(nodeRow) int{
		"status": func(r nodeRow) int { return r.Status.Level.severity() },
		"scrape": func(r nodeRow) int { return r.Scrape.Level.severity() },
		"pods":   func(r nodeRow) int { return r.Pods },
		"cpu":    func(r nodeRow) int { return r.CPU.share() },
		"memory": func(r nodeRow) int { return r.Memory.share() },
		"disk":   func(r nodeRow) int { return r.Disk.share() },
	}[p.Param("sort")]; key != nil {
		sortDescending(rows, key)
	}
	return rows
}

func (r *nodeRow) setUsage(s *v1alpha1.NodeStats) {
	r.Pods = s.Pods
	if s.Usage != nil {
		r.CPU, r.Memory = newBar(s.Usage.CPU, cpuCapacity(r.Node)), newBar(s.Usage.Memory, r.Node.Status.Capacity.Memory().Value())
	}
	if fs := s.Filesystem; fs != nil {
		r.Disk = newBar(fs.UsedBytes, fs.UsedBytes+fs.AvailableBytes)
	}
}

func (r *nodeRow) setScrape(s *v1alpha1.ScrapeStatus) {
	r.Scrape = state{neutral, string(s.State)}
	switch {
	case s.State == v1alpha1.Failing:
		r.Scrape.Level, r.failure = bad, s.Failure
	case s.State == v1alpha1.OK && s.Warning != nil:
		r.Scrape, r.failure = state{warning, string(s.Warning.Reason)}, s.Warning
	case s.State == v1alpha1.OK:
		r.Scrape.Level = good
	}
}

func cpuCapacity(node *v1.Node) int64 { return node.Status.Capacity.Cpu().ScaledValue(resource.Nano) }

// abnormal reports whether a node's condition is a problem. Besides Ready, conditions name problems.
func abnormal(c v1.NodeCondition) bool {
	if c.Type == v1.NodeReady {
		return c.Status != v1.ConditionTrue
	}
	return c.Status == v1.ConditionTrue && nodeRemedy(c.Type) != ""
}

func nodeState(node *v1.Node) state {
	s := state{good, "Ready"}
	if node.Spec.Unschedulable {
		s = state{neutral, "Cordoned"}
	}
	for _, c := range node.Status.Conditions {
		if abnormal(c) && c.Type == v1.NodeReady {
			return state{bad, "NotReady"}
		} else if abnormal(c) {
			s = state{warning, string(c.Type)}
		}
	}
	return s
}

// nodeCharts returns a node's CPU, memory and disk, with its eviction thresholds.
func nodeCharts(node *v1.Node, s v1alpha1.NodeStats, config *kubeletv1beta1.KubeletConfiguration) []graph {
	cpu, memory := usagePlots(s.Usage, s.History, s.Absent)
	cpu.whole, memory.whole = cpuCapacity(node), node.Status.Capacity.Memory().Value()
	memory.rules = evictionRules(config, "memory.available", memory.whole)

	disk := plot{title: "Disk", unit: byteUnit(), absent: s.Absent}
	if fs := s.Filesystem; fs != nil {
		// Reserved blocks count neither in df's percentage nor in the thresholds of Holdfast's kubelet.
		disk.current, disk.whole = &fs.UsedBytes, fs.UsedBytes+fs.AvailableBytes
		disk.rules = evictionRules(config, "nodefs.available", disk.whole)
	}
	if s.History != nil {
		disk.start, disk.series = s.History.Start.Time, s.History.Used
	}
	return []graph{cpu.chart(nil), memory.chart(nil), disk.chart(nil)}
}

// evictionRules returns the usage at which pods are evicted. A threshold is the amount of the
// capacity that must remain.
func evictionRules(config *kubeletv1beta1.KubeletConfiguration, signal string, capacity int64) []rule {
	level := func(threshold string) int64 {
		var reserve int64
		if number, ok := strings.CutSuffix(threshold, "%"); ok {
			if percent, err := strconv.ParseFloat(number, 64); err == nil && percent < 100 { // 100% disables it
				reserve = int64(float64(capacity) * percent / 100)
			}
		} else if quantity, err := resource.ParseQuantity(threshold); err == nil {
			reserve = quantity.Value()
		}
		if reserve <= 0 {
			return 0
		}
		return max(capacity-reserve, 1)
	}
	return []rule{
		{Class: "request", Label: "soft eviction at", value: level(config.EvictionSoft[signal])},
		{Class: "limit", Label: "eviction at", value: level(config.EvictionHard[signal])},
	}
}
