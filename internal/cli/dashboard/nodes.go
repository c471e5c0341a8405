package dashboard

import (
	"context"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// A nodeRow is a row of the table of nodes. Scrape is the state of the metrics server's scrapes of the node.
type nodeRow struct {
	*v1.Node
	Status, Scrape    state
	Pods              int
	CPU, Memory, Disk *bar
}

// nodeRows returns the table of nodes, in the requested order.
func (c *cluster) nodeRows(ctx context.Context, p *page, nodes []*v1.Node) []nodeRow {
	rows := make([]nodeRow, len(nodes))
	byName := make(map[string]*nodeRow, len(nodes))
	for i, node := range nodes {
		rows[i] = nodeRow{Node: node, Status: nodeState(node)}
		byName[node.Name] = &rows[i]
	}

	for _, u := range c.nodeUsages(ctx, p) {
		if row := byName[u.Name]; row != nil {
			row.setUsage(&u.NodeStats)
		}
	}

	for _, s := range listMetrics[v1alpha1.NodeScrape](ctx, c, p, "", v1alpha1.NodeScrapes, nil) {
		if row := byName[s.Name]; row != nil {
			row.setScrape(&s.Status)
		}
	}

	sortKeys := map[string]func(nodeRow) int{
		"status": func(r nodeRow) int { return r.Status.Level.severity() },
		"scrape": func(r nodeRow) int { return r.Scrape.Level.severity() },
		"pods":   func(r nodeRow) int { return r.Pods },
		"cpu":    func(r nodeRow) int { return r.CPU.sortKey() },
		"memory": func(r nodeRow) int { return r.Memory.sortKey() },
		"disk":   func(r nodeRow) int { return r.Disk.sortKey() },
	}
	if key := sortKeys[p.Param("sort")]; key != nil {
		sortDescending(rows, key)
	}
	return rows
}

func (r *nodeRow) setUsage(s *v1alpha1.NodeStats) {
	r.Pods = s.Pods
	if s.Usage != nil {
		r.CPU = newBar(s.Usage.CPU, cpuCapacity(r.Node))
		r.Memory = newBar(s.Usage.Memory, r.Node.Status.Capacity.Memory().Value())
	}
	if fs := s.Filesystem; fs != nil {
		r.Disk = newBar(fs.UsedBytes, fs.UsedBytes+fs.AvailableBytes)
	}
}

func (r *nodeRow) setScrape(s *v1alpha1.ScrapeStatus) {
	r.Scrape = state{neutral, string(s.State)}
	switch {
	case s.State == v1alpha1.Failing:
		r.Scrape.Level = bad
	case s.State == v1alpha1.OK && s.Warning != nil:
		r.Scrape = state{warning, string(s.Warning.Reason)}
	case s.State == v1alpha1.OK:
		r.Scrape.Level = good
	}
}

func cpuCapacity(node *v1.Node) int64 { return node.Status.Capacity.Cpu().ScaledValue(resource.Nano) }

func nodeState(node *v1.Node) state {
	s := state{good, "Ready"}
	if node.Spec.Unschedulable {
		s = state{neutral, "Cordoned"}
	}
	for _, c := range node.Status.Conditions {
		if !rules.Abnormal(c) {
			continue
		}
		if c.Type == v1.NodeReady {
			return state{bad, "NotReady"}
		}
		s = state{warning, string(c.Type)}
	}
	return s
}

// nodeCharts returns a node's CPU, memory and disk, with its eviction thresholds. The disk's caption
// forecasts the time until eviction, unless one of the problems already reports that time.
func (c *cluster) nodeCharts(ctx context.Context, p *page, node *v1.Node, r *control.Report) []graph {
	// A container that reaches its own limit is no shortage of the node.
	marks := shortageMarks(r, func(q health.Problem) bool {
		return q.Object.Namespace == "" && (q.Object.Kind != "Node" || q.Object.Name == node.Name)
	})
	s := c.nodeUsage(ctx, p, node.Name)
	usage := c.kubeletUsage(ctx, p, node.Name, s.Filesystem)
	cpu, memory := usagePlots(s.Usage, s.History, s.Absent)
	cpu.capacity = cpuCapacity(node)
	memory.capacity = node.Status.Capacity.Memory().Value()
	memory.rules = evictionRules(usage, memory.capacity, "memory.available")

	disk := plot{title: "Disk", unit: byteUnit(), absent: s.Absent}
	if fs := s.Filesystem; fs != nil {
		// Reserved blocks count neither in df's percentage nor in the thresholds of Holdfast's kubelet.
		disk.current = &fs.UsedBytes
		disk.capacity = fs.UsedBytes + fs.AvailableBytes
		disk.rules = evictionRules(usage, disk.capacity, usage.DiskSignals("available")...)
	}

	disk.setHistory(s.History, func(h *v1alpha1.History) *v1alpha1.Series { return h.Used })
	diskChart := disk.chart(p.Window(), marks)
	if fs := s.Filesystem; fs != nil && disk.capacity > 0 { // The size is that of df and "holdfast top nodes".
		diskChart.Of = fmt.Sprintf("%d%% full, %s free of %s", newBar(fs.UsedBytes, disk.capacity).Percent, formatBytes(fs.AvailableBytes), formatBytes(fs.CapacityBytes))
	}
	isReported := health.Has(problemsAbout(r, health.Node(node.Name)), health.NodeDiskFilling)
	if left, ok := usage.UntilEviction(); ok && !isReported {
		diskChart.Of += ", eviction in " + formatSpan(left)
	}
	return []graph{cpu.chart(p.Window(), marks), memory.chart(p.Window(), marks), diskChart}
}

// evictionRules returns the chart's lines for soft and hard eviction. Each line is at the usage at which
// the first of the eviction signals, such as "memory.available", makes the node evict pods.
func evictionRules(u rules.NodeUsage, capacity int64, signals ...string) []rule {
	evictionUsage := func(thresholds map[string]string) int64 {
		if reserve := rules.Reserve(thresholds, capacity, signals...); reserve > 0 {
			return max(capacity-reserve, 1)
		}
		return 0
	}
	return []rule{
		{Class: "request", Label: "soft eviction at", value: evictionUsage(u.Soft)},
		{Class: "limit", Label: "eviction at", value: evictionUsage(u.Hard)},
	}
}
