package api

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

func (h *Handler) workloadUsages() resource {
	return resource{
		name: v1alpha1.WorkloadUsages, kind: "WorkloadUsage", namespaced: true, content: v1alpha1.WorkloadUsage{}, params: slices.Concat(historyParams, rankParams),
		serve:       h.totals(v1alpha1.WorkloadUsages, (*inventory.Object).Workload).serve,
		description: `WorkloadUsage is the total usage of a workload's pods. It has a name such as "deployment.web".`,
	}
}

func (h *Handler) namespaceUsages() resource {
	return resource{
		name: v1alpha1.NamespaceUsages, kind: "NamespaceUsage", namespaced: true, content: v1alpha1.NamespaceUsage{}, params: rankParams,
		serve:       h.totals(v1alpha1.NamespaceUsages, func(*inventory.Object) v1alpha1.Workload { return v1alpha1.Workload{} }).serve,
		description: "NamespaceUsage is the total usage of a namespace's pods. It is in the namespace whose name it has.",
	}
}

// A grouping returns the group of a pod within its namespace. The zero Workload is the whole
// namespace.
type grouping func(*inventory.Object) v1alpha1.Workload

func (h *Handler) totals(resource string, groupOf grouping) collection[*v1alpha1.Totals] {
	return collection[*v1alpha1.Totals]{
		items: func(q *query) iter.Seq2[*inventory.Meta, *v1alpha1.Totals] {
			view := h.cfg.Pods.View(q.namespace, "")
			sample := h.sampler(q)
			all := func(yield func(*inventory.Meta, *v1alpha1.Totals) bool) {
				for _, pods := range view {
					for _, g := range groups(q, pods, groupOf, sample) {
						if !yield(&g.meta, &g.Totals) {
							return
						}
					}
				}
			}
			if _, requested := q.history(); requested {
				all = h.withHistory(q, all)
			}
			return ranked(q, all, func(t *v1alpha1.Totals) *v1alpha1.Usage { return t.Usage })
		},
		missing: func(q *query) error {
			return notFound(v1alpha1.Group, resource, q.name, fmt.Sprintf("it has no pending or running pod in namespace %q", q.namespace))
		},
		json:    func(b []byte, t *v1alpha1.Totals) []byte { return appendMembers(b, t) },
		columns: textColumns(slices.Concat([]string{"Measured"}, shareColumns)),
		cells: func(b []byte, t *v1alpha1.Totals) []byte {
			return appendUsage(appendCells(b, fmt.Sprintf("%d/%d", t.MeasuredPods, t.Pods)), t.Usage, t.Requests, t.Limits)
		},
	}
}

// recordsWorkloads reports whether there is history by workload.
func (h *Handler) recordsWorkloads() bool { return h.cfg.History != nil && h.cfg.History.Persistent() }

// withHistory adds the history to each current workload. It also adds the workloads that have history but no pods.
func (h *Handler) withHistory(q *query, current iter.Seq2[*inventory.Meta, *v1alpha1.Totals]) iter.Seq2[*inventory.Meta, *v1alpha1.Totals] {
	all := map[objectName]*group{}
	for m, totals := range current {
		all[objectName{m.Namespace, m.Name}] = &group{meta: *m, Totals: *totals}
	}
	for name, g := range h.pastWorkloads(q) {
		all[name] = cmp.Or(all[name], g)
	}

	for name, g := range all {
		if h.cfg.History != nil && !h.recordsWorkloads() {
			explain(&g.Absent, "history", "only a standalone node keeps it by workload")
			continue
		}
		g.History = h.historyOf(q, &g.Absent, func(q history.Query) *v1alpha1.History { return h.cfg.History.Workload(name.namespace, g.Workload, q) })
		if g.Pods == 0 && g.History == nil {
			delete(all, name)
		}
	}

	names := slices.SortedFunc(maps.Keys(all), objectName.compare)
	return func(yield func(*inventory.Meta, *v1alpha1.Totals) bool) {
		for _, name := range names {
			if !yield(&all[name].meta, &all[name].Totals) {
				return
			}
		}
	}
}

// pastWorkloads returns the selected workloads that may have history, as if they had no pods.
func (h *Handler) pastWorkloads(q *query) map[objectName]*group {
	if !h.recordsWorkloads() || !q.labels.Empty() {
		return nil
	}
	part, _ := q.history()
	byNamespace, node := h.cfg.History.Workloads(part)
	past := map[objectName]*group{}
	for namespace, workloads := range byNamespace {
		for _, w := range workloads {
			m := inventory.Meta{Namespace: namespace, Name: w.ResourceName()}
			inNamespace := q.namespace == "" || q.namespace == namespace
			if inNamespace && q.matchesName(&m) && q.matchesFields(&m, node) {
				past[objectName{namespace, m.Name}] = &group{meta: m, Totals: v1alpha1.Totals{Workload: w, Absent: v1alpha1.Absent{"usage": "it has no pods now"}}}
			}
		}
	}
	return past
}

// A group is the sum of the pods of one workload, or of one namespace.
type group struct {
	meta inventory.Meta
	v1alpha1.Totals
	// rates is the sum over the measured pods.
	rates store.ActivityRates
}

// groups sums the selected pods of one namespace, and returns the groups sorted by name. A selector
// on metadata.name applies to the group's name.
func groups(q *query, pods []inventory.Object, groupOf grouping, sample func(*inventory.Object) sampledPod) []*group {
	byWorkload := map[v1alpha1.Workload]*group{}
	var selected []*group
	for i := range pods {
		pod := &pods[i]
		workload := groupOf(pod)
		g := byWorkload[workload]
		if g == nil {
			g = &group{
				meta:   inventory.Meta{Namespace: pod.Namespace, Name: pod.Namespace},
				Totals: v1alpha1.Totals{Workload: workload},
				rates:  store.NoActivityRates(),
			}
			if workload.Kind != "" {
				g.meta.Name = workload.ResourceName()
			}
			byWorkload[workload] = g
		}
		if q.matchesName(&g.meta) && q.labels.Matches(pod.Labels) && q.matchesFields(&g.meta, pod.Node.Value()) {
			g.add(sample(pod))
			// A group is selected with its first pod.
			if g.Pods == 1 {
				selected = append(selected, g)
			}
		}
	}

	for _, g := range selected {
		g.Activity = activity(g.rates)
		if g.Usage == nil {
			explain(&g.Absent, "usage", "none of its pods is measured; podusages give the reasons")
		}
	}
	slices.SortFunc(selected, func(a, b *group) int { return strings.Compare(a.meta.Name, b.meta.Name) })
	return selected
}

func (g *group) add(pod sampledPod) {
	g.Pods++
	u, ok := pod.total()
	if !ok {
		return
	}
	limits := pod.Limits()
	g.MeasuredPods++
	if g.MeasuredPods == 1 {
		g.Usage = new(v1alpha1.Usage)
		g.Limits = limits
	} else {
		g.Limits = v1alpha1.Resources{CPU: sumLimits(g.Limits.CPU, limits.CPU), Memory: sumLimits(g.Limits.Memory, limits.Memory)}
	}
	g.Usage.CPU = inventory.Sum(g.Usage.CPU, u.CPU)
	g.Usage.Memory = inventory.Sum(g.Usage.Memory, u.Memory)
	g.rates = g.rates.Plus(pod.sampled.Activity.Rates())
	g.Requests = sum(g.Requests, pod.Requests())
}

func sum(a, b v1alpha1.Resources) v1alpha1.Resources {
	return v1alpha1.Resources{CPU: inventory.Sum(a.CPU, b.CPU), Memory: inventory.Sum(a.Memory, b.Memory)}
}

// sumLimits returns zero, which means unlimited, if either limit is zero.
func sumLimits(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return inventory.Sum(a, b)
}
