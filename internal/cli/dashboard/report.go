package dashboard

import (
	"context"
	"errors"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/statusapi"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
	"github.com/holdfast-dev/holdfast/internal/standalone/monitor/rules"
)

// nodeStatus returns the status of a standalone node, or of the dashboard's namespace there. It is empty for a cluster,
// and if it cannot be read.
func (c *cluster) nodeStatus(ctx context.Context, p *page) statusapi.Status {
	if c.nodes.Len() > 1 {
		return statusapi.Status{}
	}
	path := statusapi.PathOf(c.namespace)
	status, err := get[statusapi.Status](ctx, c, liveMaxAge, nil, path)
	if err == nil && status.Version == "" {
		status, err = statusapi.Status{}, errors.New("the node is older than Holdfast 0.12.0")
	}
	if !apierrors.IsNotFound(err) {
		p.note("a standalone node's problems, sources and disks ("+path+")", err)
	}
	return status
}

// HasNodeReport reports whether the page shows a standalone node's own report.
func (p *page) HasNodeReport() bool { return p.status.Version != "" }

// report returns the problems, workloads and Services that the pages show. A standalone node has its own report.
// For a cluster, or a user who may not read that report, the node's rules are applied to what the dashboard can read.
func (c *cluster) report(ctx context.Context, p *page, objects *workloads.Objects) *control.Report {
	if p.HasNodeReport() {
		return &p.status.Report
	}
	in := c.rulesInput(ctx, p, objects)
	problems := rules.Evaluate(in)
	r := &control.Report{
		Ready:     true,
		Workloads: workloads.Summarize(objects.Workloads(), problems),
		Services:  objects.SummarizeServices(nodeAddress(in.Nodes)),
	}
	shown, _ := health.SplitSilenced(problems)
	r.AddProblems(shown...)
	return r
}

func (c *cluster) rulesInput(ctx context.Context, p *page, objects *workloads.Objects) rules.Input {
	// Ingresses are not evaluated, because in a cluster an ingress controller need not have an IngressClass.
	evaluated := *objects
	evaluated.Ingresses = nil
	in := rules.Input{
		Now:               p.now,
		Objects:           &evaluated,
		Nodes:             list(p, "nodes", c.nodes),
		PersistentVolumes: c.listVolumes(p),
		Volumes:           listMetrics[v1alpha1.VolumeMetrics](ctx, c, p, c.namespace, v1alpha1.Volumes, nil),
	}
	if len(in.Nodes) == 0 {
		return in
	}
	in.Scrapes = listMetrics[v1alpha1.NodeScrape](ctx, c, p, "", v1alpha1.NodeScrapes, nil)
	for _, u := range c.nodeUsages(ctx, p) {
		if len(in.Nodes) == 1 { // Querying every kubelet of a larger cluster would take too long.
			in.Usage = append(in.Usage, c.kubeletUsage(ctx, p, u.Name, u.Filesystem))
		} else {
			in.Usage = append(in.Usage, diskUsage(u.Name, u.Filesystem))
		}
	}
	return in
}

// problemsOf returns the errors of a report, and then its warnings.
func problemsOf(r *control.Report) []health.Problem { return slices.Concat(r.Problems, r.Warnings) }
