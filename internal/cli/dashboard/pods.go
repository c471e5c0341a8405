package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// A podList is the data of the page that lists pods.
type podList struct {
	podTable
	Namespaces []string
	// Unfiltered is the number of pods before any filter is applied.
	Unfiltered int
}

type podTable struct {
	table[podRow]
	ShowNodes bool
}

type podRow struct {
	*v1.Pod
	State           state
	Ready, Restarts int
	Source          string
	CPU, Memory     graph
}

func (c *cluster) podList(ctx context.Context, p *page) any {
	objects := c.workloadObjects(p)
	pods := slices.Clone(objects.Pods)
	owners := objects.Owners()
	l := podList{Unfiltered: len(pods)}
	for _, pod := range pods {
		if len(l.Namespaces) == 0 || l.Namespaces[len(l.Namespaces)-1] != pod.Namespace {
			l.Namespaces = append(l.Namespaces, pod.Namespace)
		}
	}
	pods = filterPods(p, pods)
	if p.Param("show") == "problems" {
		pods = withProblems(pods, owners, problemsOf(c.report(ctx, p, objects)))
	}
	c.sortPods(ctx, p, pods, len(pods) == l.Unfiltered)
	l.podTable = c.podTable(ctx, p, paginate(p, "page", pods, pageSize), objects, owners)
	return l
}

// podTable adds the usage and source to a page of pods.
func (c *cluster) podTable(ctx context.Context, p *page, shown table[*v1.Pod], objects *workloads.Objects, owners workloads.Owners) podTable {
	names := make([]cache.ObjectName, len(shown.Rows))
	for i, pod := range shown.Rows {
		names[i] = cache.MetaObjectToName(pod)
	}
	usage := c.podUsage(ctx, p, names, hourWindow(), false)
	places := manifestPlaces(&p.status.Report, objects)
	t := podTable{table: table[podRow]{pager: shown.pager}, ShowNodes: c.nodes.Len() != 1}
	for i, pod := range shown.Rows {
		row := newPodRow(pod, places[owners.OfPod(pod)])
		cpu, memory := podPlots(usage[names[i]])
		row.CPU, _ = cpu.sparkline()
		row.Memory, _ = memory.sparkline()
		t.Rows = append(t.Rows, row)
	}
	return t
}

// filterPods removes the pods that the query excludes.
func filterPods(p *page, pods []*v1.Pod) []*v1.Pod {
	text := strings.ToLower(strings.TrimSpace(p.Param("q")))
	namespace := p.Param("namespace")
	node := p.Param("node")
	show := p.Param("show")
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool {
		switch {
		case namespace != "" && pod.Namespace != namespace:
			return true
		case node != "" && pod.Spec.NodeName != node:
			return true
		case show == "active" && workloads.HasEnded(pod):
			return true
		default:
			return !strings.Contains(pod.Name, text)
		}
	})
}

// withProblems removes the pods that have none of the problems.
func withProblems(pods []*v1.Pod, owners workloads.Owners, problems []health.Problem) []*v1.Pod {
	byObject := map[health.Object][]health.Problem{}
	for _, p := range problems {
		byObject[p.Object] = append(byObject[p.Object], p)
	}
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool { return len(problemsOfPod(byObject[owners.OfPod(pod)], pod)) == 0 })
}

// sortPods puts pods, which are sorted by name, in the requested order. unfiltered means that pods has
// all pods, so that the metrics server need only rank the pods up to the current page.
func (c *cluster) sortPods(ctx context.Context, p *page, pods []*v1.Pod, unfiltered bool) {
	switch key := p.Param("sort"); key {
	case "status":
		sortDescending(pods, func(pod *v1.Pod) int { return podState(pod).Level.severity() })
	case "restarts":
		sortDescending(pods, restarts)
	case "age":
		sortDescending(pods, func(pod *v1.Pod) int64 { return pod.CreationTimestamp.Unix() })
	case "cpu", "memory":
		query := url.Values{v1alpha1.ParamSortBy: {key}}
		if unfiltered {
			number, _ := strconv.Atoi(p.Param("page")) // An invalid number selects the first page.
			pages := min(max(number, 1), len(pods)+1)
			query.Set(v1alpha1.ParamTop, strconv.Itoa(pages*pageSize))
		}
		ranked := listMetrics[v1alpha1.PodUsage](ctx, c, p, c.namespace, v1alpha1.PodUsages, query)
		ranks := make(map[cache.ObjectName]int, len(ranked))
		for i := range ranked {
			ranks[cache.MetaObjectToName(&ranked[i])] = len(ranked) - i
		}
		sortDescending(pods, func(pod *v1.Pod) int { return ranks[cache.MetaObjectToName(pod)] })
	}
}

// newPodRow returns a pod's row. place is the file and line of the manifest of the pod's workload, or "".
func newPodRow(pod *v1.Pod, place string) podRow {
	row := podRow{Pod: pod, State: podState(pod), Restarts: restarts(pod)}
	for _, s := range pod.Status.ContainerStatuses {
		if s.Ready {
			row.Ready++
		}
	}
	source := map[string]string{staticpod.SourceFile: "file", staticpod.SourceHTTP: "URL"}[pod.Annotations[staticpod.SourceAnnotation]]
	row.Source = cmp.Or(place, source, "API")
	return row
}

// manifestPlaces returns where the node's manifests define each object, as exactly as the user may know: the file and
// line, the application of a chart, or only that there is a file.
func manifestPlaces(r *control.Report, objects *workloads.Objects) map[health.Object]string {
	places := map[health.Object]string{}
	for _, w := range objects.Workloads() {
		if _, isFromFile := w.Meta.Labels[wellknown.ManifestLabel]; isFromFile {
			places[w.Object] = "file"
		}
	}
	for _, app := range r.Applications {
		for _, w := range app.Workloads {
			places[w] = "application " + app.Name
		}
	}
	for _, source := range r.Sources {
		for _, o := range source.Objects {
			if o.Place != "" && !o.LeftOut {
				places[health.Object{Kind: o.Kind, Namespace: o.Namespace, Name: cmp.Or(o.Pod, o.Name)}] = o.Place
			}
		}
	}
	return places
}

func isReady(pod *v1.Pod) bool {
	return workloads.Condition(pod, v1.PodReady).Status == v1.ConditionTrue
}

func restarts(pod *v1.Pod) (n int) {
	for _, s := range workloads.ContainerStatuses(pod) {
		n += int(s.RestartCount)
	}
	return n
}

// podState summarizes a pod in the words of "kubectl get pods".
func podState(pod *v1.Pod) state {
	switch {
	case pod.Status.Phase == v1.PodSucceeded:
		return state{neutral, "Completed"}
	case pod.Status.Phase == v1.PodFailed:
		return state{bad, cmp.Or(pod.Status.Reason, "Failed")}
	case pod.DeletionTimestamp != nil:
		return state{neutral, "Terminating"}
	case isReady(pod):
		return state{good, "Running"}
	}
	for _, s := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if state := containerState(s); state.Level == bad {
			return state
		}
	}
	if pod.Status.Phase == v1.PodRunning {
		return state{warning, "Not ready"}
	}
	return state{warning, "Pending"}
}

func containerState(s v1.ContainerStatus) state {
	waiting := s.State.Waiting
	exit := s.State.Terminated
	switch {
	case waiting != nil && workloads.IsFailedWait(waiting.Reason):
		return state{bad, waiting.Reason}
	case exit != nil && exit.ExitCode != 0:
		return state{bad, cmp.Or(exit.Reason, "Error")}
	case exit != nil:
		return state{neutral, "Completed"}
	case s.State.Running == nil:
		return state{warning, "Waiting"}
	case s.Ready:
		return state{good, "Running"}
	default:
		return state{warning, "Not ready"}
	}
}
