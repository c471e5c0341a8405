package dashboard

import (
	"cmp"
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

// A podDetail is the data of a pod's page.
type podDetail struct {
	podRow
	// Workload links to the pod's owner. It is nil if the pod belongs to no workload.
	Workload   *link
	Problems   []health.Problem
	Past       table[control.PastProblem]
	Window     window
	Charts     []graph
	Activity   []graph
	Network    *v1alpha1.Network
	Containers []containerRow
	Events     []moment
	Log        logPanel
}

type containerRow struct {
	Name, Image string
	Init        bool
	State       state
	Restarts    int32
	// Previous is nil unless the container has a previous run.
	Previous    *v1.ContainerStateTerminated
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

	objects := c.workloadObjects(p)
	owner := objects.Owners().OfPod(pod)
	r := c.report(ctx, p, objects)
	self := health.Pod(pod.Namespace, pod.Name)
	d := podDetail{
		podRow:   newPodRow(pod, manifestPlaces(r, objects)[owner]),
		Problems: c.withLogs(ctx, problemsOfPod(problemsAbout(r, owner, self), pod)),
		Past:     paginate(p, "past", filter(pastProblemsAbout(r, owner, self), func(q control.PastProblem) bool { return isPastOfPod(q, self) }), shortPage/2),
		// History beyond an hour is stored by workload. Only a pod that belongs to no workload gets a
		// longer window, below.
		Window: hourWindow(),
	}
	switch {
	case owner.Kind == "Pod":
		d.Window = p.Window()
	case isWorkload(owner.Kind):
		d.Workload = &link{owner.Kind + " " + owner.Name, workloadURL(owner.Kind, owner.Namespace, owner.Name)}
	default:
		d.Workload = &link{Text: owner.Kind + " " + owner.Name}
	}

	// The events of an earlier pod with the same name have another UID, and are dropped. A static pod's
	// events have the UID in the annotation of its mirror pod.
	events := slices.DeleteFunc(slices.Clone(c.events(ctx, p, "Pod", pod.Namespace, pod.Name)), func(e v1.Event) bool {
		uid := e.InvolvedObject.UID
		return uid != "" && uid != pod.UID && string(uid) != pod.Annotations[staticpod.MirrorAnnotation]
	})
	d.Events = eventMoments(events)

	usage := c.podUsage(ctx, p, []cache.ObjectName{name}, d.Window, true)[name]
	cpu, memory := podPlots(usage)
	marks := shortageMarks(r, func(q health.Problem) bool { return q.Object == self || q.Object == owner && q.Pod == pod.Name })
	d.Containers = containerRows(pod, usage)
	for _, row := range d.Containers {
		// Without a journal, only the pod's status has a kill that is no longer a problem.
		if run := row.Previous; !p.HasNodeReport() && len(marks) == 0 && run != nil && run.Reason == reason.OOMKilled {
			marks = append(marks, moment{Time: run.FinishedAt.Time, State: state{bad, oomKill(row.Name)}})
		}
	}
	d.Charts = []graph{cpu.chart(d.Window, marks), memory.chart(d.Window, marks)}
	if usage != nil {
		d.Network = usage.Network
		d.Activity = activityCharts(usage.Activity, usage.History, d.Window, marks)
	}
	d.Log = podLog(p, pod, d.Containers)
	return d
}

// isPastOfPod reports whether a past problem of a pod or its workload was that of the pod.
func isPastOfPod(p control.PastProblem, pod health.Object) bool {
	return p.Object == pod || p.Exit != nil && slices.ContainsFunc(p.Exit.Runs, func(r control.Run) bool { return r.Pod == pod.Name })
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
		row.Previous = status.LastTerminationState.Terminated
		for _, s := range cmp.Or(usage, &v1alpha1.PodStats{}).Containers {
			if s.Name == c.Name && s.Usage != nil {
				row.CPU = formatCPU(s.Usage.CPU)
				row.Memory = formatBytes(s.Usage.Memory)
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// logContainer returns the requested container, or else a failing init container, or else the first
// regular one.
func logContainer(pod *v1.Pod, rows []containerRow, requested string) string {
	if requested == allContainers || slices.ContainsFunc(rows, func(r containerRow) bool { return r.Name == requested }) {
		return requested
	}
	for _, row := range rows {
		isFailingInit := row.Restarts > 0 && pod.Status.Phase == v1.PodPending
		if !row.Init || isFailingInit {
			return row.Name
		}
	}
	return ""
}
