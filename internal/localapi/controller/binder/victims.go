package binder

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// preemptionHelps reports whether pod would fit without all the pods that it may preempt.
func preemptionHelps(pod *corev1.Pod, snap *snapshot) bool {
	candidates, others := splitCandidates(pod, snap.pods)
	return len(candidates) > 0 && fitsAmong(pod, others, snap)
}

// selectVictims returns the pods that must terminate for pod to fit, given that preemptionHelps. As
// upstream, it removes all candidates and puts back as many as possible. The candidates whose disruption
// would violate a PodDisruptionBudget are put back first. Within each group, the order is byImportance.
//
// Pods that are terminating are put back last. So a decision that is repeated while its victims
// terminate selects no further pod.
func selectVictims(pod *corev1.Pod, snap *snapshot, budgets []policyv1.PodDisruptionBudget) []*corev1.Pod {
	candidates, remaining := splitCandidates(pod, snap.pods)
	slices.SortFunc(candidates, byImportance)
	allowed := make([]int32, len(budgets))
	for i := range budgets {
		allowed[i] = budgets[i].Status.DisruptionsAllowed
	}

	var protected, unprotected, terminating []*corev1.Pod
	for _, candidate := range candidates {
		switch {
		case candidate.DeletionTimestamp != nil:
			terminating = append(terminating, candidate)
		case snap.chargeBudgets(candidate, budgets, allowed):
			unprotected = append(unprotected, candidate)
		default:
			protected = append(protected, candidate)
		}
	}

	var victims []*corev1.Pod
	for _, candidate := range slices.Concat(protected, unprotected, terminating) {
		if more := append(slices.Clip(remaining), candidate); fitsAmong(pod, more, snap) {
			remaining = more
		} else {
			victims = append(victims, candidate)
		}
	}
	return victims
}

// splitCandidates separates the pods that preemptor may preempt from the others. A static pod is
// never a candidate, because deleting its mirror pod does not stop it.
func splitCandidates(preemptor *corev1.Pod, pods []*corev1.Pod) (candidates, others []*corev1.Pod) {
	for _, pod := range pods {
		if _, static := pod.Annotations[corev1.MirrorPodAnnotationKey]; !static && priority(pod) < priority(preemptor) {
			candidates = append(candidates, pod)
		} else {
			others = append(others, pod)
		}
	}
	return candidates, others
}

// fitsAmong reports whether pod would fit if the node had the given pods.
func fitsAmong(pod *corev1.Pod, pods []*corev1.Pod, snap *snapshot) bool {
	reasons, _ := filter(pod, snap.withPods(pods))
	return len(reasons) == 0
}

// byImportance orders by descending priority, and then by how long a pod has been running.
func byImportance(p, q *corev1.Pod) int {
	return cmp.Or(cmp.Compare(priority(q), priority(p)), compareStart(p.Status.StartTime, q.Status.StartTime), cmp.Compare(p.UID, q.UID))
}

// compareStart puts a pod that has not started last.
func compareStart(a, b *metav1.Time) int {
	switch {
	case a == nil && b == nil:
		return 0
	case a == nil:
		return 1
	case b == nil:
		return -1
	default:
		return a.Compare(b.Time)
	}
}

// chargeBudgets counts the pod's disruption in allowed, which has an entry for each budget, and
// reports whether all budgets permit it.
func (snap *snapshot) chargeBudgets(pod *corev1.Pod, budgets []policyv1.PodDisruptionBudget, allowed []int32) bool {
	permitted := true
	for i := range budgets {
		budget := &budgets[i]
		coversPod := budget.Namespace == pod.Namespace && snap.parsedSelectors().selects(budget.Spec.Selector, pod.Labels)
		if !coversPod {
			continue
		}
		if _, charged := budget.Status.DisruptedPods[pod.Name]; !charged {
			allowed[i]--
			if allowed[i] < 0 {
				permitted = false
			}
		}
	}
	return permitted
}
