package api

import (
	"cmp"
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A sampledPod is a pod with its samples. It is cheap: a list may sort and drop most of them before
// it builds any PodStats.
type sampledPod struct {
	*inventory.Object
	q        *query
	snapshot *store.Snapshot // may be nil
	sampled  *store.Pod      // may be nil
}

// total returns the pod's usage, and false if a running container has none.
func (p sampledPod) total() (store.Usage, bool) {
	u, ok := p.sampled.Total()
	return u, ok && p.Unmeasured(p.sampled.Has) == ""
}

// sampler returns a function that finds the samples of pods. It is fastest for pods in order.
func (h *Handler) sampler(q *query) func(*inventory.Object) sampledPod {
	samplesOf := memoizeByNode(func(node string) *samples { return &samples{Snapshot: h.cfg.Store.Snapshot(node)} })
	return func(pod *inventory.Object) sampledPod {
		s := samplesOf(pod)
		return sampledPod{pod, q, s.Snapshot, s.find(pod.Namespace, pod.Name)}
	}
}

// pods returns the pods with the query's namespace, name and names.
func (h *Handler) pods(q *query) [][]inventory.Object {
	if q.names == nil {
		return h.cfg.Pods.View(q.namespace, q.name)
	}
	var pods []inventory.Object
	for _, n := range q.names {
		if pod, ok := h.cfg.Pods.Get(n.namespace, n.name); ok && q.matchesName(&pod.Meta) {
			pods = append(pods, pod)
		}
	}
	return [][]inventory.Object{pods}
}

func (h *Handler) podUsages() resource {
	c := collection[sampledPod]{
		items: func(q *query) iter.Seq2[*inventory.Meta, sampledPod] {
			if q.details {
				h.cfg.Store.Demand(store.AllNodes)
			}
			sample := h.sampler(q)
			all := join(q.selected(h.pods(q)...), func(pod *inventory.Object) (sampledPod, bool) { return sample(pod), true })
			return ranked(q, all, func(p sampledPod) *v1alpha1.Usage {
				if u, ok := p.total(); ok {
					return &v1alpha1.Usage{CPU: u.CPU, Memory: u.Memory}
				}
				return nil
			})
		},
		missing: noSuchPod,
		json:    func(b []byte, p sampledPod) []byte { return appendMembers(b, h.podStats(p)) },
		columns: textColumns(shareColumns, "Phase", "Workload", "Node", "Message"),
		cells: func(b []byte, p sampledPod) []byte {
			s := h.podStats(p)
			return appendCells(appendUsage(b, s.Usage, s.Requests, s.Limits), string(s.Phase), s.Workload.String(), s.NodeName, whyNoUsage(s.Absent))
		},
	}
	return resource{
		name: v1alpha1.PodUsages, kind: "PodUsage", namespaced: true, content: v1alpha1.PodUsage{}, params: allParams, serve: c.serve,
		description: "PodUsage is the usage of a pending or running pod, with its requests, limits and history.",
	}
}

// shareColumns names the cells that appendUsage appends when it is given requests and limits.
var shareColumns = []string{"CPU", "Memory", "CPU/request", "Memory/request", "CPU/limit", "Memory/limit"}

func (h *Handler) podStats(p sampledPod) *v1alpha1.PodStats {
	s := &v1alpha1.PodStats{NodeName: p.Node.Value(), Phase: corev1.PodRunning, Workload: p.Workload(), Requests: p.Requests(), Limits: p.Limits()}
	if p.Pending {
		s.Phase = corev1.PodPending
	}
	total, measured := p.total()
	if measured {
		s.Measurement = measurement(total)
		s.Activity = activity(p.sampled.Activity.Rates())
	} else {
		explain(&s.Absent, "usage", h.whyNoTotal(p.Object))
	}

	if measured && p.q.details {
		s.Details = details(p.snapshot, podDetail(p.sampled), cmp.Or(p.sampled.Network, &store.Network{}), &s.Absent)
	}
	s.History = h.historyOf(p.q, &s.Absent, func(q history.Query) *v1alpha1.History { return h.cfg.History.Pod(p.Object, "", q) })
	isLong := p.q.window > v1alpha1.RecentWindow
	if s.History == nil && isLong && s.Workload.Kind != "Pod" && h.recordsWorkloads() {
		explain(&s.Absent, "history", "beyond an hour it is kept by workload, not by pod")
	}
	if p.q.details {
		for c := range p.Containers {
			s.Containers = append(s.Containers, h.containerStats(p, c))
		}
	}
	return s
}

func (h *Handler) whyNoTotal(pod *inventory.Object) string {
	switch {
	case pod.Pending:
		return "the pod is pending; " + h.whyNoPod(pod, h.sampled(pod))
	case len(slices.Collect(pod.Running)) == 0:
		return "none of its containers is running"
	}
	return h.whyNoPod(pod, h.sampled(pod))
}

// podDetail combines a pod's containers: the sum of their RSS, if all have one, and their highest
// pressure.
func podDetail(p *store.Pod) store.Detail {
	higher := func(a, b store.Stall) store.Stall {
		return store.Stall{Some: max(a.Some, b.Some), Known: a.Known && b.Known}
	}
	d := p.Containers[0].Detail
	for _, c := range p.Containers[1:] {
		if d.RSS == 0 || c.RSS == 0 {
			d.RSS = 0
		} else {
			d.RSS = inventory.Sum(d.RSS, c.RSS)
		}
		d.Pressure = store.Pressure{
			CPU: higher(d.Pressure.CPU, c.Pressure.CPU), Memory: higher(d.Pressure.Memory, c.Pressure.Memory), IO: higher(d.Pressure.IO, c.Pressure.IO),
		}
	}
	return d
}

func (h *Handler) containerStats(p sampledPod, spec inventory.Container) v1alpha1.ContainerStats {
	s := v1alpha1.ContainerStats{Name: spec.Name, Init: spec.Role != inventory.App, Requests: spec.Requests, Limits: spec.Limits}
	s.History = h.historyOf(p.q, &s.Absent, func(q history.Query) *v1alpha1.History { return h.cfg.History.Pod(p.Object, spec.Name, q) })
	if p.sampled == nil {
		explain(&s.Absent, "usage", "the pod is not measured")
		return s
	}
	named := func(c store.Container) bool { return c.Name == spec.Name }
	if i := slices.IndexFunc(p.sampled.Containers, named); i >= 0 {
		c := &p.sampled.Containers[i]
		s.Measurement = measurement(c.Usage)
		s.Details = details(p.snapshot, c.Detail, nil, &s.Absent)
	} else if i := slices.IndexFunc(p.sampled.Pending, named); i >= 0 {
		explain(&s.Absent, "usage", p.sampled.Pending[i].Gap.String())
	} else {
		explain(&s.Absent, "usage", "the kubelet does not report it as running")
	}
	return s
}
