package rollout

import (
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// Nodes returns the node, or none before it has registered.
func (s *Snapshot) Nodes() []v1.Node { return s.nodes }

// WouldRun reports whether a document asks for a pod on this node. Charts have workloads for other
// operating systems, whose images cannot even be pulled.
func (s *Snapshot) WouldRun(d manifest.Document) bool {
	pod, _ := d.Pod()
	if pod == nil || ReplicasOf(d) == 0 {
		return false
	}
	return len(s.nodes) == 0 || slices.ContainsFunc(s.nodes, func(node v1.Node) bool {
		matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(&node) // the dry run reports an invalid selector
		return matches
	})
}

// isNodeInTrouble reports whether the node is cordoned, not ready, or under enough pressure to reject pods.
// The condition of pressure alone does not count: a large claim can cause it for months.
func (s *Snapshot) isNodeInTrouble() bool {
	notReady := func(c v1.NodeCondition) bool { return c.Type == v1.NodeReady && c.Status != v1.ConditionTrue }
	return slices.ContainsFunc(s.nodes, func(node v1.Node) bool {
		return node.Spec.Unschedulable || slices.ContainsFunc(node.Status.Conditions, notReady) || slices.ContainsFunc(node.Spec.Taints, IsForCondition)
	})
}

// IsForCondition reports whether a taint stands for one of the node's conditions.
func IsForCondition(taint v1.Taint) bool { return strings.HasPrefix(taint.Key, "node.kubernetes.io/") }
