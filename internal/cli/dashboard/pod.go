package dashboard

import (
	"cmp"
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

type podDetail struct {
	podRow
	Controller string
	Problems   []problem
	Charts     []graph
	Network    *v1alpha1.Network
	Containers []containerRow
	Timeline   []moment
	Events     []moment
	Log        string // the container whose log is shown
}

type containerRow struct {
	Name, Image string
	Init        bool
	State       state
	Restarts    int32
	CPU, Memory string
}

// podDetail returns nil if there is no such pod.
func (c *cluster) podDetail(ctx context.Context, p *page) any {
	name := cache.NewObjectName(p.request.PathValue("namespace"), p.request.PathValue("name"))
	p.Title = name.Name
	pod, err := c.pods.Get(name.Namespace, name.Name)
	p.note("pods", err)
	if pod == nil {
		return nil
	}
	status := c.standaloneStatus(ctx, p)
	d := podDetail{podRow: c.newPodRow(pod, manifestPlaces(status)), Problems: podProblems([]*v1.Pod{pod}, p.now)}
	if status != nil {
		d.Problems = slices.DeleteFunc(withStandaloneProblems(d.Problems, status), func(q problem) bool { return q.Object != "Pod "+name.String() })
	}
	if owner := c.controllerOf(pod); owner.kind != "Pod" {
		d.Controller = owner.kind + " " + owner.name
	}
	// An earlier pod of the same name has its own UID. A static pod's events have the UID that its
	// mirror's annotation holds.
	events := slices.DeleteFunc(slices.Clone(c.events(ctx, p, "Pod", pod.Namespace, pod.Name)), func(e v1.Event) bool {
		uid := e.InvolvedObject.UID
		return uid != "" && uid != pod.UID && string(uid) != pod.Annotations[staticpod.MirrorAnnotation]
	})
	d.Timeline, d.Events = timeline(pod, events), eventMoments(events)

	usage := c.podUsage(ctx, p, []cache.ObjectName{name}, true)[name]
	cpu, memory := podPlots(usage)
	failures := slices.DeleteFunc(slices.Clone(d.Timeline), func(m moment) bool { return m.State.Level != bad })
	d.Charts = []graph{cpu.chart(failures), memory.chart(failures)}
	if usage != nil {
		d.Network = usage.Network
	}
	d.Containers = containerRows(pod, usage)
	d.Log = logContainer(pod, d.Containers, p.Param("container"))
	return d
}

// containerRows lists a pod's containers, init containers first. usage may be nil.
func containerRows(pod *v1.Pod, usage *v1alpha1.PodStats) []containerRow {
	statuses := slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses)
	var rows []containerRow
	for i, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		var status v1.ContainerStatus
		if j := slices.IndexFunc(statuses, func(s v1.ContainerStatus) bool { return s.Name == c.Name }); j >= 0 {
			status = statuses[j]
		}
		row := containerRow{Name: c.Name, Image: c.Image, Init: i < len(pod.Spec.InitContainers), State: containerState(status), Restarts: status.RestartCount}
		for _, s := range cmp.Or(usage, &v1alpha1.PodStats{}).Containers {
			if s.Name == c.Name && s.Usage != nil {
				row.CPU, row.Memory = formatCPU(s.Usage.CPU), formatBytes(s.Usage.Memory)
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// logContainer returns the requested container, or else a failing init container, or else the first
// regular one.
func logContainer(pod *v1.Pod, rows []containerRow, requested string) string {
	if slices.ContainsFunc(rows, func(r containerRow) bool { return r.Name == requested }) {
		return requested
	}
	if i := slices.IndexFunc(rows, func(r containerRow) bool { return !r.Init || r.Restarts > 0 && pod.Status.Phase == v1.PodPending }); i >= 0 {
		return rows[i].Name
	}
	return ""
}
