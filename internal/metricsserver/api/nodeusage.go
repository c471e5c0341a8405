package api

import (
	"iter"
	"strconv"
	"unique"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// A sampledNode is a node with its samples and the sum of its pods.
type sampledNode struct {
	*inventory.Object
	allocation
	q        *query
	snapshot *store.Snapshot // may be nil
}

// An allocation is the number of pods on a node and the sum of their requests.
type allocation struct {
	pods     int
	requests v1alpha1.Resources
}

func (h *Handler) allocations() map[unique.Handle[string]]allocation {
	byNode := map[unique.Handle[string]]allocation{}
	for _, pods := range h.cfg.Pods.View("", "") {
		for i := range pods {
			a := byNode[pods[i].Node]
			byNode[pods[i].Node] = allocation{a.pods + 1, sum(a.requests, pods[i].Requests())}
		}
	}
	return byNode
}

func (h *Handler) nodeUsages() resource {
	c := collection[sampledNode]{
		items: func(q *query) iter.Seq2[*inventory.Meta, sampledNode] {
			allocations := h.allocations()
			snapshotOf := memoizeByNode(h.cfg.Store.Snapshot)
			all := join(q.selected(h.cfg.Nodes.View(q.name)), func(node *inventory.Object) (sampledNode, bool) {
				return sampledNode{node, allocations[node.Node], q, snapshotOf(node)}, q.matchesName(&node.Meta)
			})
			return ranked(q, all, func(n sampledNode) *v1alpha1.Usage {
				if u, ok := n.snapshot.NodeUsage(); ok {
					return &v1alpha1.Usage{CPU: u.CPU, Memory: u.Memory}
				}
				return nil
			})
		},
		missing: noSuchNode,
		json:    func(b []byte, n sampledNode) []byte { return appendMembers(b, h.nodeStats(n)) },
		columns: textColumns([]string{"CPU", "Memory", "CPU/allocatable", "Memory/allocatable", "Pods"}, "CPU requested", "Memory requested", "Message"),
		cells: func(b []byte, n sampledNode) []byte {
			s := h.nodeStats(n)
			return appendCells(appendUsage(b, s.Usage, s.Allocatable), strconv.Itoa(s.Pods),
				share(s.Requests.CPU, s.Allocatable.CPU), share(s.Requests.Memory, s.Allocatable.Memory), whyNoUsage(s.Absent))
		},
	}
	return resource{
		name: v1alpha1.NodeUsages, kind: "NodeUsage", content: v1alpha1.NodeUsage{}, params: allParams, serve: c.serve,
		description: "NodeUsage is the usage of a node, with its allocatable resources, the requests of its pods, and its history.",
	}
}

func (h *Handler) nodeStats(n sampledNode) *v1alpha1.NodeStats {
	s := &v1alpha1.NodeStats{Allocatable: n.Allocatable(), Pods: n.pods, Requests: n.requests}
	if u, ok := n.snapshot.NodeUsage(); ok {
		s.Measurement = measurement(u)
		if n.q.details {
			s.Details = details(n.snapshot, n.snapshot.Node.Detail, &n.snapshot.Network, &s.Absent)
		}
	} else {
		explain(&s.Absent, "usage", h.cfg.Store.WhyNoNode(n.Name))
	}
	if n.q.details {
		s.Filesystem = h.filesystem(n, &s.Absent)
	}
	s.History = h.historyOf(n.q, &s.Absent, func(q history.Query) *v1alpha1.History { return h.cfg.History.Node(n.Name, q) })
	return s
}

func (h *Handler) filesystem(n sampledNode, absent *v1alpha1.Absent) *v1alpha1.Filesystem {
	disk := h.cfg.Store.Disk(n.Name)
	if disk == nil {
		explain(absent, "filesystem", noSummary)
		return nil
	}
	fs := disk.Node
	if min(fs.UsedBytes, fs.CapacityBytes, fs.AvailableBytes) == store.Unknown {
		explain(absent, "filesystem", notReported)
		return nil
	}
	return &v1alpha1.Filesystem{
		Timestamp: metav1.NewTime(disk.Received), UsedBytes: fs.UsedBytes, CapacityBytes: fs.CapacityBytes, AvailableBytes: fs.AvailableBytes,
		Growth: h.growthOf(n.q, absent, func(q history.Query) *v1alpha1.Growth { return h.cfg.History.NodeGrowth(n.Name, q) }),
	}
}
