package dashboard

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/standalone/control"
)

// shortPage is the page size of the overview's tables, of which there are several.
const shortPage = 10

type overview struct {
	Problems table[problem]

	ReadyPods, ActivePods int
	ReadyWorkloads        int
	ReadyNodes            int
	FillsNext             *volumeRow // nil if there is no volume
	Node                  string     // the one in Charts
	Charts                []graph
	Nodes                 table[nodeRow]
	Workloads             table[workloadRow]
	Services              table[control.Service]
}

type workloadRow struct {
	control.Workload
	Status state
}

func (c *cluster) overview(ctx context.Context, p *page) any {
	var o overview
	objects, status := c.workloadObjects(p), c.standaloneStatus(ctx, p)
	nodes := list(p, "nodes", c.nodes)
	volumes := c.volumeRows(ctx, p, nodes, "")
	if len(volumes) > 0 {
		o.FillsNext = &volumes[0]
	}

	var rows []nodeRow
	if len(nodes) > 0 {
		rows = c.nodeRows(ctx, p, nodes)
		o.Nodes = paginate(p, "page", rows, shortPage)
		shown := o.Nodes.Rows[0]
		if i := slices.IndexFunc(rows, func(r nodeRow) bool { return r.Name == p.Param("node") }); i >= 0 {
			shown = rows[i]
		}
		o.Node, o.Charts = shown.Name, nodeCharts(shown.Node, c.nodeUsage(ctx, p, shown.Name), c.kubeletConfig(ctx, p, shown.Name))
	}
	for _, row := range rows {
		if row.Status.Level != bad {
			o.ReadyNodes++
		}
	}
	for _, pod := range objects.Pods {
		if !hasEnded(pod) {
			o.ActivePods++
		}
		if isReady(pod) {
			o.ReadyPods++
		}
	}

	summaries, stuck := objects.SummarizeWorkloads(p.now)
	workloads := make([]workloadRow, len(summaries))
	for i, w := range summaries {
		workloads[i] = workloadRow{w, state{workloadLevel(w.State), string(w.State)}}
		if w.State == control.WorkloadReady || w.State == control.WorkloadComplete {
			o.ReadyWorkloads++
		}
	}
	sortDescending(workloads, func(w workloadRow) int { return w.Status.Level.severity() })
	o.Workloads = paginate(p, "workloads", workloads, shortPage)
	o.Services = paginate(p, "services", objects.SummarizeServices(nodeAddress(nodes)), shortPage)

	problems := slices.Concat(nodeProblems(rows), podProblems(objects.Pods, p.now), jobProblems(objects.Jobs), volumeProblems(volumes))
	for _, s := range stuck {
		problems = append(problems, problem{Level: bad, Object: s.Object.String(), Message: s.Message, Remedy: s.Hint})
	}
	for _, w := range objects.Warnings() {
		problems = append(problems, problem{Level: warning, Object: w.Object.String(), Message: w.Message, Remedy: w.Hint})
	}
	if status != nil {
		problems = withStandaloneProblems(problems, status)
	} else {
		problems = append(problems, persistentVolumeProblems(list(p, "PersistentVolumes", c.volumes))...)
	}
	sortDescending(problems, func(p problem) int { return p.Level.severity() })
	o.Problems = paginate(p, "problems", problems, 5)
	return o
}

func (l level) severity() int { return slices.Index([]level{warning, bad}, l) }

func workloadLevel(s control.WorkloadState) level {
	switch s {
	case control.WorkloadReady:
		return good
	case control.WorkloadProgressing:
		return warning
	case control.WorkloadStuck, control.WorkloadFailed:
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
	return "NODE"
}
