package binder

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

// interPodReasons returns the affinity and spread rules that keep pod off the node. With one node,
// each topology that the node has a label for is that node, so a term only tests whether some pod
// on it matches.
func interPodReasons(pod *corev1.Pod, snap *snapshot) []string {
	var reasons []string
	if !affinitySatisfied(pod, snap) {
		reasons = append(reasons, reasonAffinity)
	}
	if slices.ContainsFunc(antiAffinityTerms(pod), func(t corev1.PodAffinityTerm) bool {
		return snap.hasLabel(t.TopologyKey) && slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool { return snap.matches(t, pod, other) })
	}) {
		reasons = append(reasons, reasonAntiAffinity)
	}
	if slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool {
		return slices.ContainsFunc(antiAffinityTerms(other), func(t corev1.PodAffinityTerm) bool {
			return snap.hasLabel(t.TopologyKey) && snap.matches(t, other, pod)
		})
	}) {
		reasons = append(reasons, reasonExistingAnti)
	}
	// A single domain has no skew. A constraint fails only if the node lacks its label or it
	// requires more domains.
	if slices.ContainsFunc(pod.Spec.TopologySpreadConstraints, func(c corev1.TopologySpreadConstraint) bool {
		return c.WhenUnsatisfiable == corev1.DoNotSchedule && (!snap.hasLabel(c.TopologyKey) || snap.exceedsSkew(c, pod))
	}) {
		reasons = append(reasons, reasonSpread)
	}
	return reasons
}

// affinitySatisfied reports whether each required affinity term matches a pod on the node. As
// upstream, a pod that matches all of its own terms may be the first.
func affinitySatisfied(pod *corev1.Pod, snap *snapshot) bool {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAffinity == nil {
		return true
	}
	terms := pod.Spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	anyMatch := false
	first := true
	satisfied := true
	for _, t := range terms {
		if !snap.hasLabel(t.TopologyKey) {
			return false
		}
		found := slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool { return snap.matches(t, pod, other) })
		anyMatch = anyMatch || found
		satisfied = satisfied && found
		first = first && snap.matches(t, pod, pod)
	}
	return satisfied || first && !anyMatch
}

func antiAffinityTerms(pod *corev1.Pod) []corev1.PodAffinityTerm {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAntiAffinity == nil {
		return nil
	}
	return pod.Spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution
}

// exceedsSkew reports whether the pod would violate a constraint with minDomains, for which the
// missing domains count as empty.
func (snap *snapshot) exceedsSkew(c corev1.TopologySpreadConstraint, pod *corev1.Pod) bool {
	if c.MinDomains == nil || *c.MinDomains <= 1 {
		return false
	}
	selector, err := metav1.LabelSelectorAsSelector(c.LabelSelector)
	if err != nil {
		return true
	}
	count := int32(0)
	for _, other := range append(slices.Clone(snap.pods), pod) {
		if other.Namespace == pod.Namespace && other.DeletionTimestamp == nil && selector.Matches(labels.Set(other.Labels)) {
			count++
		}
	}
	return count > c.MaxSkew
}

func (snap *snapshot) hasLabel(label string) bool {
	_, ok := snap.node.Labels[label]
	return ok
}

// matches reports whether a term of owner selects other.
func (snap *snapshot) matches(t corev1.PodAffinityTerm, owner, other *corev1.Pod) bool {
	selector, err := metav1.LabelSelectorAsSelector(t.LabelSelector)
	if err != nil || !selector.Matches(labels.Set(other.Labels)) {
		return false
	}
	if len(t.Namespaces) == 0 && t.NamespaceSelector == nil {
		return other.Namespace == owner.Namespace
	}
	if slices.Contains(t.Namespaces, other.Namespace) {
		return true
	}
	namespaces, err := metav1.LabelSelectorAsSelector(t.NamespaceSelector)
	return err == nil && namespaces.Matches(snap.namespaces[other.Namespace])
}
