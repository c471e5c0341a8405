package rollout

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	resourcehelper "k8s.io/component-helpers/resource"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// wouldRun reports whether a document asks for a pod on this node. Charts have workloads for other
// operating systems, whose images cannot even be pulled.
func (s *Snapshot) wouldRun(d manifest.Document) bool {
	pod, _ := d.Pod()
	if pod == nil || replicasOf(d) == 0 {
		return false
	}
	return len(s.nodes) == 0 || slices.ContainsFunc(s.nodes, func(node v1.Node) bool {
		matches, _ := nodeaffinity.GetRequiredNodeAffinity(pod).Match(&node) // the dry run reports an invalid selector
		return matches
	})
}

// lacksRoom returns why a new pod of a workload could not start now, or "". shortage is the store's, or nil.
//
// The check protects pods that serve. It passes for a workload whose present version is down, because the edit may be
// what ends the shortage.
func (s *Snapshot) lacksRoom(e Edit, d manifest.Document, shortage *health.Problem) (cause, remedy string) {
	w := s.workloads[ObjectOf(d.Key)]
	if !IsServer(d.Key) || (w != nil && countReady(w.current) == 0) {
		return "", ""
	}
	if shortage != nil {
		return "the store accepts no new objects", shortage.Hint
	}

	pod, _ := d.Pod()
	for _, node := range s.nodes {
		taints := node.Spec.Taints
		if node.Spec.Unschedulable {
			taints = append(slices.Clip(taints), v1.Taint{Key: v1.TaintNodeUnschedulable})
		}
		for _, taint := range taints {
			// The controller of DaemonSets adds tolerations for the node's conditions.
			if d.Key.Kind != kindDaemonSet && repels(taint, pod) {
				return "the node has the taint " + taint.Key, "the edit goes ahead when the node has recovered, or is uncordoned"
			}
		}
		if limit := node.Status.Allocatable.Pods().Value(); e.needsExtraPod(d) && limit > 0 && !s.hasPlace(d, limit) {
			return fmt.Sprintf("the node runs its limit of %d pods", limit), "remove pods, or raise kubelet.maxPods"
		}
	}
	return "", ""
}

// exceeds returns why a pod would not even fit an empty node, or "". A resource that the node lacks altogether may
// come from a device plugin of the same edit.
func exceeds(pod *v1.Pod, allocatable v1.ResourceList) string {
	pod = pod.DeepCopy()
	corev1.SetDefaults_Pod(pod) // turns limits into requests
	requests := resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})

	for _, name := range slices.Sorted(maps.Keys(requests)) {
		request, available := requests[name], allocatable[name]
		if !available.IsZero() && request.Cmp(available) > 0 {
			return fmt.Sprintf("a pod requests %s of %s, and the node has %s", &request, name, &available)
		}
	}
	return ""
}

// neverFits returns why the pods of a workload that has run on the node no longer could, or "". Its present pods
// need not be ready, as after a reboot, because such an edit repairs nothing.
func (s *Snapshot) neverFits(d manifest.Document) (cause, remedy string) {
	w := s.workloads[ObjectOf(d.Key)]
	placed := func(pod *v1.Pod) bool { return pod.Spec.NodeName != "" }
	if !IsServer(d.Key) || replicasOf(d) == 0 || w == nil || !slices.ContainsFunc(w.pods(), placed) {
		return "", ""
	}
	if !s.wouldRun(d) {
		return "the node does not match their nodeSelector or affinity", "correct that, or label the node"
	}

	pod, _ := d.Pod()
	for _, node := range s.nodes {
		if cause := exceeds(pod, node.Status.Allocatable); cause != "" {
			return cause, "lower resources.requests; a limit without a request counts as one"
		}
	}
	return "", ""
}

// repels reports whether a taint for one of the node's conditions prevents a pod from being scheduled.
func repels(taint v1.Taint, pod *v1.Pod) bool {
	if !isForCondition(taint) {
		return false
	}
	return !slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool { return t.Key == "" || t.Key == taint.Key })
}

// needsExtraPod reports whether a new pod of a workload must start before any old pod stops.
func (e Edit) needsExtraPod(d manifest.Document) bool {
	if _, existed := Find(e.Before, d.Key); !existed {
		return !slices.ContainsFunc(e.Removed(), func(old manifest.Document) bool { return IsServer(old.Key) && IsInTheWay(old) })
	}
	deployment, ok := d.Object.(*appsv1.Deployment)
	if !ok || deployment.Spec.Strategy.RollingUpdate == nil || poddata.DefaultsToRecreate(d.Written) {
		return false
	}
	unavailable, _ := intstr.GetScaledValueFromIntOrPercent(deployment.Spec.Strategy.RollingUpdate.MaxUnavailable, int(replicasOf(d)), false)
	old, _ := Find(e.Before, d.Key)
	return unavailable == 0 && replicasOf(d) >= replicasOf(old)
}

// hasPlace reports whether the node has a place for one more pod of a workload, or an oversized workload must yield one.
func (s *Snapshot) hasPlace(d manifest.Document, limit int64) bool {
	key := kubeworkload.Key{Kind: d.Key.Kind, Namespace: d.Key.Namespace, Name: d.Key.Name}
	return s.countPlaced() < limit || kubeworkload.Count(s.pods).YieldsTo(key)
}

func (s *Snapshot) countPlaced() (n int64) {
	for _, pod := range s.pods {
		if isActive(pod) && pod.Spec.NodeName != "" {
			n++
		}
	}
	return n
}

// isNodeInTrouble reports whether the node is cordoned, not ready, or under enough pressure to reject pods.
// The condition of pressure alone does not count: a large claim can cause it for months.
func (s *Snapshot) isNodeInTrouble() bool {
	notReady := func(c v1.NodeCondition) bool { return c.Type == v1.NodeReady && c.Status != v1.ConditionTrue }
	return slices.ContainsFunc(s.nodes, func(node v1.Node) bool {
		return node.Spec.Unschedulable || slices.ContainsFunc(node.Status.Conditions, notReady) || slices.ContainsFunc(node.Spec.Taints, isForCondition)
	})
}

func isForCondition(taint v1.Taint) bool { return strings.HasPrefix(taint.Key, "node.kubernetes.io/") }
