package dashboard

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/appstatus"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// shortPage is the page size of the overview's tables, of which there are several.
const shortPage = 10

// An overview is the data of the start page.
type overview struct {
	Applications table[applicationRow]
	// HasFilter shows the filter of the applications, which a short table does not need.
	HasFilter bool
	// Folded hides the tables of workloads and Services, which the applications summarize.
	Folded    bool
	Downloads control.Downloads

	Problems         table[health.Problem]
	Errors, Warnings int
	Incomplete       bool // the node could not check its workloads
	Past             table[control.PastProblem]

	ReadyPods, ActivePods int
	ReadyWorkloads        int
	// StartingWorkloads counts those that are not ready, and have no problem so far.
	StartingWorkloads int
	ReadyNodes        int
	// FillsNext is the most urgent volume, or nil if there is no volume.
	FillsNext *volumeRow
	// Node is the name of the node that Charts show.
	Node      string
	Charts    []graph
	Nodes     table[nodeRow]
	Workloads table[workloadRow]
	Services  table[serviceRow]
}

type workloadRow struct {
	control.Workload
	Status      state
	CPU, Memory string // empty if unknown
}

func (c *cluster) overview(ctx context.Context, p *page) any {
	objects := c.workloadObjects(p)
	r := c.report(ctx, p, objects)
	o := overview{
		Downloads:  r.Downloads,
		Problems:   paginate(p, "problems", health.Collapse(problemsOf(r)), shortPage),
		Errors:     len(r.Problems),
		Warnings:   len(r.Warnings),
		Incomplete: !r.Ready || r.Incomplete() != nil,
		Past:       paginate(p, "past", control.CollapsePast(control.Timeline(r.Past, nil, p.now)), shortPage),
	}
	o.Problems.Rows = c.withLogs(ctx, o.Problems.Rows)

	apps := applicationRows(&p.status, objects)
	o.HasFilter = len(apps) > shortPage || p.Param("q") != ""
	o.Applications = paginate(p, "applications", filterApplications(apps, p.Param("q")), 3*shortPage)
	unowned, _, _ := appstatus.Unowned(r)
	o.Folded = len(apps) > 0 && len(unowned) == 0 && p.Param("workloads") == "" && p.Param("services") == ""

	nodes := list(p, "nodes", c.nodes)
	volumes := c.volumeRows(ctx, p, nodes, "")
	if len(volumes) > 0 {
		o.FillsNext = &volumes[0]
		if o.FillsNext.fillsWithNode {
			o.FillsNext.FullIn = "" // The page shows only the node's forecast, which is earlier.
		}
	}

	var rows []nodeRow
	if len(nodes) > 0 {
		rows = c.nodeRows(ctx, p, nodes)
		o.Nodes = paginate(p, "page", rows, shortPage)
		shown := o.Nodes.Rows[0]
		if i := slices.IndexFunc(rows, func(r nodeRow) bool { return r.Name == p.Param("node") }); i >= 0 {
			shown = rows[i]
		}
		o.Node = shown.Name
		o.Charts = c.nodeCharts(ctx, p, shown.Node, r)
	}

	for _, row := range rows {
		if row.Status.Level != bad {
			o.ReadyNodes++
		}
	}

	for _, pod := range objects.Pods {
		if !workloads.HasEnded(pod) {
			o.ActivePods++
		}
		if isReady(pod) {
			o.ReadyPods++
		}
	}

	var all []workloadRow
	for _, w := range r.Workloads {
		all = append(all, newWorkloadRow(w))
		if w.State == control.WorkloadReady || w.State == control.WorkloadComplete {
			o.ReadyWorkloads++
		}
		if w.IsStarting() {
			o.StartingWorkloads++
		}
	}

	sortDescending(all, func(w workloadRow) int { return w.Status.Level.severity() })
	o.Workloads = paginate(p, "workloads", all, 3*shortPage)
	c.addUsage(ctx, p, o.Workloads.Rows)
	o.Services = paginate(p, "services", serviceRows(r.Services, objects), 2*shortPage)
	return o
}

// addUsage adds the CPU and memory of the workloads that have a measured pod.
func (c *cluster) addUsage(ctx context.Context, p *page, rows []workloadRow) {
	if len(rows) == 0 {
		return
	}
	usage := map[health.Object]*v1alpha1.Usage{}
	for _, u := range listMetrics[v1alpha1.WorkloadUsage](ctx, c, p, c.namespace, v1alpha1.WorkloadUsages, nil) {
		usage[health.Object{Kind: u.Workload.Kind, Namespace: u.Namespace, Name: u.Workload.Name}] = u.Usage
	}
	for i, row := range rows {
		if u := usage[row.Object()]; u != nil {
			rows[i].CPU = formatCPU(u.CPU)
			rows[i].Memory = formatBytes(u.Memory)
		}
	}
}

func newWorkloadRow(w control.Workload) workloadRow {
	return workloadRow{Workload: w, Status: state{workloadLevel(w.State), string(w.State)}}
}

// severity returns a sort key: 1 for bad, 0 for warning, and -1 for the other levels.
func (l level) severity() int { return slices.Index([]level{warning, bad}, l) }

func workloadLevel(s control.WorkloadState) level {
	switch s {
	case control.WorkloadReady:
		return good
	case control.WorkloadProgressing:
		return warning
	case control.WorkloadFailing, control.WorkloadStuck, control.WorkloadFailed:
		return bad
	default:
		return neutral
	}
}

// nodeAddress returns an address at which node ports are reached.
func nodeAddress(nodes []*v1.Node) string {
	for _, kind := range []v1.NodeAddressType{v1.NodeExternalIP, v1.NodeInternalIP} {
		for _, node := range nodes {
			if i := slices.IndexFunc(node.Status.Addresses, func(a v1.NodeAddress) bool { return a.Type == kind }); i >= 0 {
				return node.Status.Addresses[i].Address
			}
		}
	}
	return unknownNode
}
