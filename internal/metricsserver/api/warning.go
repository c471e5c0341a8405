package api

import (
	"cmp"
	"fmt"
	"net/http"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/holdfast-dev/holdfast/internal/lib/brief"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// warningCode is the only code of a Warning header that kubectl prints.
const warningCode = 299

// warnOfMissingStorage adds a Warning header to a list that lacks the storage usage of a node. A user who can
// read pods may not be allowed to read nodes, so the warning has only the reason of a failure.
func (h *Handler) warnOfMissingStorage(w http.ResponseWriter, res *resource, q *query) {
	if !h.cfg.Store.CollectsDisk() {
		return
	}

	var missing []string
	for _, node := range sets.List(h.contributingNodes(res, q)) {
		r, known := h.cfg.Store.Record(node)
		if !known || r.Disk != nil || r.Status.State == v1alpha1.Skipped {
			continue
		}
		reason := "no response yet"
		if failure := cmp.Or(r.Status.Failure, r.Status.DiskFailure); failure != nil {
			reason = string(failure.Reason)
		}
		missing = append(missing, fmt.Sprintf("node %s (%s)", node, reason))
	}
	if len(missing) == 0 {
		return
	}

	text := "the list is incomplete: it lacks the Summary of " + brief.List(missing, ", ") + "; see `holdfast metrics status`"
	if header, err := utilnet.NewWarningHeader(warningCode, "", text); err == nil { // It rejects only control characters.
		w.Header().Add("Warning", header)
	}
}

// contributingNodes returns the nodes whose data may belong in a list.
func (h *Handler) contributingNodes(res *resource, q *query) sets.Set[string] {
	nodes := sets.New[string]()
	if !res.namespaced {
		for node := range q.selected(h.cfg.Nodes.View(q.name)) {
			if q.matchesName(&node.Meta) {
				nodes.Insert(node.Name)
			}
		}
		return nodes
	}

	for _, pods := range h.cfg.Pods.View(q.namespace, "") {
		for i := range pods {
			pod := &pods[i]
			item := pod.Meta
			if res.name == v1alpha1.Volumes {
				if !pod.HasClaim {
					continue
				}
				item.Name = q.name // Only the Summary tells which claims a pod mounts.
			} else if !q.matchesName(&item) {
				continue
			}
			if q.labels.Matches(item.Labels) && q.matchesFields(&item, pod.Node.Value()) {
				nodes.Insert(pod.Node.Value())
			}
		}
	}
	return nodes
}
