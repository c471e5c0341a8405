package dashboard

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/internal/standalone/control/statusapi"
)

type podList struct {
	table[podRow]
	Namespaces []string
	Unfiltered int
	ShowNodes  bool
}

type podRow struct {
	*v1.Pod
	State           state
	Ready, Restarts int
	Source          string
	CPU, Memory     graph
}

func (c *cluster) podList(ctx context.Context, p *page) any {
	pods := list(p, "pods", c.pods)
	l := podList{Unfiltered: len(pods), ShowNodes: c.nodes.Len() != 1}
	for _, pod := range pods {
		if len(l.Namespaces) == 0 || l.Namespaces[len(l.Namespaces)-1] != pod.Namespace {
			l.Namespaces = append(l.Namespaces, pod.Namespace)
		}
	}
	pods = filterPods(p, pods)
	c.sortPods(ctx, p, pods, len(pods) == l.Unfiltered)

	shown := paginate(p, "page", pods, pageSize)
	names := make([]cache.ObjectName, len(shown.Rows))
	for i, pod := range shown.Rows {
		names[i] = cache.MetaObjectToName(pod)
	}
	usage, places := c.podUsage(ctx, p, names, false), manifestPlaces(c.standaloneStatus(ctx, p))
	l.pager = shown.pager
	for i, pod := range shown.Rows {
		row := c.newPodRow(pod, places)
		cpu, memory := podPlots(usage[names[i]])
		row.CPU, _ = cpu.sparkline()
		row.Memory, _ = memory.sparkline()
		l.Rows = append(l.Rows, row)
	}
	return l
}

// filterPods removes the pods that the query excludes.
func filterPods(p *page, pods []*v1.Pod) []*v1.Pod {
	text, namespace, node, show := strings.ToLower(strings.TrimSpace(p.Param("q"))), p.Param("namespace"), p.Param("node"), p.Param("show")
	return slices.DeleteFunc(pods, func(pod *v1.Pod) bool {
		if namespace != "" && pod.Namespace != namespace || node != "" && pod.Spec.NodeName != node || !strings.Contains(pod.Name, text) {
			return true
		}
		switch show {
		case "problems":
			_, found := podProblem(pod, p.now)
			return !found
		case "active":
			return hasEnded(pod)
		default:
			return false
		}
	})
}

// sortPods puts pods, which are sorted by name, in the requested order.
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
		if number, _ := strconv.Atoi(p.Param("page")); unfiltered {
			query.Set(v1alpha1.ParamTop, strconv.Itoa(pageSize*min(max(number, 1), len(pods)+1)))
		}
		ranked := listMetrics[v1alpha1.PodUsage](ctx, c, p, c.namespace, v1alpha1.PodUsages, query)
		ranks := make(map[cache.ObjectName]int, len(ranked))
		for i := range ranked {
			ranks[cache.MetaObjectToName(&ranked[i])] = len(ranked) - i
		}
		sortDescending(pods, func(pod *v1.Pod) int { return ranks[cache.MetaObjectToName(pod)] })
	}
}

func (c *cluster) newPodRow(pod *v1.Pod, places map[objectKey]string) podRow {
	row := podRow{Pod: pod, State: podState(pod), Restarts: restarts(pod)}
	for _, s := range pod.Status.ContainerStatuses {
		if s.Ready {
			row.Ready++
		}
	}
	source := map[string]string{staticpod.SourceFile: "file", staticpod.SourceHTTP: "URL"}[pod.Annotations[staticpod.SourceAnnotation]]
	row.Source = cmp.Or(places[c.controllerOf(pod)], source, "API")
	return row
}

type objectKey struct{ kind, namespace, name string }

// manifestPlaces returns the file and line of each object that a manifest defines.
func manifestPlaces(status *statusapi.Status) map[objectKey]string {
	if status == nil {
		return nil
	}
	places := map[objectKey]string{}
	for _, source := range status.Sources {
		for _, o := range source.Objects {
			if o.Place != "" && !o.LeftOut {
				places[objectKey{o.Kind, o.Namespace, cmp.Or(o.Pod, o.Name)}] = o.Place
			}
		}
	}
	return places
}

// controllerOf returns the object that a user wrote to get a pod: its topmost known controller, or
// the pod itself.
func (c *cluster) controllerOf(pod *v1.Pod) objectKey {
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil || owner.Kind == "Node" {
		return objectKey{"Pod", pod.Namespace, pod.Name}
	}
	if set, _ := c.replicaSets.Get(pod.Namespace, owner.Name); set != nil && set.UID == owner.UID {
		owner = cmp.Or(metav1.GetControllerOfNoCopy(set), owner)
	} else if job, _ := c.jobs.Get(pod.Namespace, owner.Name); job != nil && job.UID == owner.UID {
		owner = cmp.Or(metav1.GetControllerOfNoCopy(job), owner)
	}
	return objectKey{owner.Kind, pod.Namespace, owner.Name}
}

func hasEnded(pod *v1.Pod) bool {
	return pod.Status.Phase == v1.PodSucceeded || pod.Status.Phase == v1.PodFailed
}

func isReady(pod *v1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c v1.PodCondition) bool { return c.Type == v1.PodReady && c.Status == v1.ConditionTrue })
}

func restarts(pod *v1.Pod) (n int) {
	for _, statuses := range [][]v1.ContainerStatus{pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses} {
		for i := range statuses {
			n += int(statuses[i].RestartCount)
		}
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
	switch waiting, exit := s.State.Waiting, s.State.Terminated; {
	case waiting != nil && waitRemedy(waiting.Reason) != "":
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
