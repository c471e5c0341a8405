package dashboard

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A claimDetail is the data of a claim's page.
type claimDetail struct {
	*v1.PersistentVolumeClaim
	State    state
	Usage    *volumeRow // nil if it is not measured
	Inodes   *bar
	Pods     []chainPod
	Backup   *control.VolumeBackup // nil unless the node schedules backups
	Problems []health.Problem
	Past     table[control.PastProblem]
	Chart    graph
}

// claimDetail returns nil if there is no such claim.
func (c *cluster) claimDetail(ctx context.Context, p *page) any {
	namespace := p.request.PathValue("namespace")
	name := p.request.PathValue("name")
	p.Title = name
	claim, err := c.claims.Get(namespace, name)
	p.note("claims", err)
	if claim == nil {
		return nil
	}

	objects := c.workloadObjects(p)
	object := workloads.Claim(namespace, name)
	r := c.report(ctx, p, objects)
	d := claimDetail{
		PersistentVolumeClaim: claim,
		State:                 phaseState(string(claim.Status.Phase)),
		Pods:                  podsByClaim(objects.Pods)[cache.MetaObjectToName(claim)],
		Problems:              problemsAbout(r, object),
		Past:                  paginate(p, "past", pastProblemsAbout(r, object), shortPage/2),
	}
	if backups := r.Backups; backups != nil {
		if i := slices.IndexFunc(backups.Volumes, func(v control.VolumeBackup) bool { return v.Name == namespace+"/"+name }); i >= 0 {
			d.Backup = &backups.Volumes[i]
			isOfAllBackups := func(q health.Problem) bool { return q.Object.Kind == "Host" && q.Field == "" }
			d.Problems = append(d.Problems, filter(backupProblems(r), isOfAllBackups)...)
		}
	}

	used := plot{title: "Used", unit: byteUnit(), absent: v1alpha1.Absent{"history": "a volume is measured while a pod mounts it"}}
	if items := listMetrics[v1alpha1.VolumeMetrics](ctx, c, p, namespace, v1alpha1.Volumes, p.Window().query(name)); len(items) > 0 {
		v := items[0]
		d.Usage = &claimRows(items)[0]
		if v.InodesUsed != nil && v.InodesFree != nil {
			d.Inodes = newBar(*v.InodesUsed, *v.InodesUsed+*v.InodesFree)
		}
		used.current = v.UsedBytes
		used.absent = v.Absent
		used.rules = []rule{{Class: "limit", Label: "size", value: ptr.Deref(v.CapacityBytes, 0)}}
		used.setHistory(v.History, func(h *v1alpha1.History) *v1alpha1.Series { return h.Used })
	}
	d.Chart = used.chart(p.Window(), shortageMarks(r, func(q health.Problem) bool { return q.Object == object }))
	return d
}
