package preflight

import (
	"context"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/shellword"
)

// checkNode holds an edit whose new pods the node could not run, now or ever.
func (r *run) checkNode(context.Context) error {
	for _, effect := range r.Effects() {
		d := effect.Document
		if !effect.Replaces || !rollout.IsLongRunning(d.Key) {
			continue
		}
		if cause, remedy := r.neverFits(d); cause != "" {
			r.hold(d, "", "its new pods could not start: "+cause, remedy)
		}
		if cause, remedy := r.lacksRoom(d); cause != "" {
			r.hold(d, "", "its new pods could not start now: "+cause, remedy)
		}
	}
	return nil
}

// lacksRoom returns why a new pod of a workload could not start now, or "".
//
// The check protects pods that serve. It passes for a workload whose present version is down, because the edit may be
// what ends the shortage.
func (r *run) lacksRoom(d manifest.Document) (cause string, remedy shellword.Remedy) {
	_, exists := r.snapshot.Replicas(d.Key)
	_, current := r.snapshot.Current(d.Key)
	if !r.snapshot.WouldRun(d) || (exists && rollout.CountReady(current) == 0) {
		return "", ""
	}
	if shortage := r.agent.Shortage(); shortage != nil {
		return "the store accepts no new objects", shortage.Hint
	}

	pod, _ := d.Pod()
	for _, node := range r.snapshot.Nodes() {
		taints := node.Spec.Taints
		if node.Spec.Unschedulable {
			taints = append(slices.Clip(taints), v1.Taint{Key: v1.TaintNodeUnschedulable})
		}
		for _, taint := range taints {
			// The controller of DaemonSets adds tolerations for the node's conditions.
			if d.Key.Kind != "DaemonSet" && repels(taint, pod) {
				return "the node has the taint " + taint.Key, "the edit goes ahead when the node has recovered, or is uncordoned"
			}
		}
		if limit := node.Status.Allocatable.Pods().Value(); r.needsExtraPod(d) && limit > 0 && !r.hasPlace(d, limit) {
			return fmt.Sprintf("the node runs its limit of %d pods", limit), "remove pods, or raise kubelet.maxPods"
		}
	}
	return "", ""
}

// requestsOf returns the requests of one pod of a long-running workload, and nil for any other document.
func requestsOf(d manifest.Document) v1.ResourceList {
	pod, _ := d.Pod()
	if pod == nil || !rollout.IsLongRunning(d.Key) {
		return nil
	}
	pod = pod.DeepCopy()
	corev1.SetDefaults_Pod(pod) // turns limits into requests
	return resourcehelper.PodRequests(pod, resourcehelper.PodResourcesOptions{})
}

// neverFits returns why the pods of a workload that has run on the node no longer could, or "". Its present pods
// need not be ready, as after a reboot, because such an edit repairs nothing.
func (r *run) neverFits(d manifest.Document) (cause string, remedy shellword.Remedy) {
	placed := func(pod *v1.Pod) bool { return pod.Spec.NodeName != "" }
	if rollout.ReplicasOf(d) == 0 || !slices.ContainsFunc(r.snapshot.PodsOf(d.Key), placed) {
		return "", ""
	}
	if !r.snapshot.WouldRun(d) {
		return "the node does not match their nodeSelector or affinity", "correct that, or label the node"
	}

	requests := requestsOf(d)
	for _, node := range r.snapshot.Nodes() {
		for _, name := range slices.Sorted(maps.Keys(requests)) {
			// A resource that the node does not have at all may come from a device plugin of the same edit.
			if request, available := requests[name], node.Status.Allocatable[name]; !available.IsZero() && request.Cmp(available) > 0 {
				return fmt.Sprintf("a pod requests %s of %s, and the node has %s", &request, name, &available), "lower resources.requests; a limit without a request counts as one"
			}
		}
	}
	return "", ""
}

// repels reports whether a taint for one of the node's conditions prevents a pod from being scheduled.
func repels(taint v1.Taint, pod *v1.Pod) bool {
	if !rollout.IsForCondition(taint) {
		return false
	}
	return !slices.ContainsFunc(pod.Spec.Tolerations, func(t v1.Toleration) bool { return t.Key == "" || t.Key == taint.Key })
}

// needsExtraPod reports whether a new pod of a workload must start before any old pod stops.
func (r *run) needsExtraPod(d manifest.Document) bool {
	old, existed := rollout.Find(r.Before, d.Key)
	if !existed {
		return !slices.ContainsFunc(r.InTheWay(), func(old manifest.Document) bool { return rollout.IsLongRunning(old.Key) })
	}
	deployment, ok := d.Object.(*appsv1.Deployment)
	if !ok || deployment.Spec.Strategy.RollingUpdate == nil || poddata.DefaultsToRecreate(d.Written) {
		return false
	}
	unavailable, _ := intstr.GetScaledValueFromIntOrPercent(deployment.Spec.Strategy.RollingUpdate.MaxUnavailable, int(rollout.ReplicasOf(d)), false)
	return unavailable == 0 && rollout.ReplicasOf(d) >= rollout.ReplicasOf(old)
}

// hasPlace reports whether the node has a place for one more pod of a workload, or an oversized workload must yield one.
func (r *run) hasPlace(d manifest.Document, limit int64) bool {
	placed := slices.DeleteFunc(slices.Clone(r.snapshot.Pods()), func(pod *v1.Pod) bool { return !workload.IsActive(pod) || pod.Spec.NodeName == "" })
	return int64(len(placed)) < limit || workload.Count(r.snapshot.Pods()).YieldsTo(rollout.WorkloadKey(d.Key))
}
