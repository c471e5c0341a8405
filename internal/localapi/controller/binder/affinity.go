package binder

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
)

// interPodReasons returns the affinity and spread rules that exclude pod from the node. The only node is
// the whole topology domain for each label that it has. So a term only tests whether some pod on the
// node matches.
func interPodReasons(pod *corev1.Pod, snap *snapshot) unschedulable.Reasons {
	var reasons unschedulable.Reasons
	if !affinitySatisfied(pod, snap) {
		reasons = append(reasons, unschedulable.New(unschedulable.Affinity))
	}
	if violatesAntiAffinity(pod, snap) {
		reasons = append(reasons, unschedulable.New(unschedulable.AntiAffinity))
	}
	if violatesExistingAntiAffinity(pod, snap) {
		reasons = append(reasons, unschedulable.New(unschedulable.ExistingAnti))
	}
	if violatesSpread(pod, snap) {
		reasons = append(reasons, unschedulable.New(unschedulable.Spread))
	}
	return reasons
}

// violatesAntiAffinity reports whether an anti-affinity term of pod matches a pod on the node.
func violatesAntiAffinity(pod *corev1.Pod, snap *snapshot) bool {
	return slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool { return snap.repels(pod, other) })
}

// violatesExistingAntiAffinity reports whether an anti-affinity term of a pod on the node matches pod.
func violatesExistingAntiAffinity(pod *corev1.Pod, snap *snapshot) bool {
	return slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool { return snap.repels(other, pod) })
}

// repels reports whether an anti-affinity term of owner forbids it to share the node with other.
func (snap *snapshot) repels(owner, other *corev1.Pod) bool {
	for _, term := range antiAffinityTerms(owner) {
		if snap.hasLabel(term.TopologyKey) && snap.matches(term, owner, other) {
			return true
		}
	}
	return false
}

// violatesSpread reports whether a topology spread constraint excludes pod. A single domain has no
// skew, so a constraint fails only if the node lacks its label or it requires more domains.
func violatesSpread(pod *corev1.Pod, snap *snapshot) bool {
	for _, c := range pod.Spec.TopologySpreadConstraints {
		if c.WhenUnsatisfiable != corev1.DoNotSchedule {
			continue
		}
		if !snap.hasLabel(c.TopologyKey) || snap.exceedsSkew(c, pod) {
			return true
		}
	}
	return false
}

// affinitySatisfied reports whether each required affinity term matches a pod on the node. As
// upstream, a pod that matches all of its own terms may be the first of its group, and needs no match.
func affinitySatisfied(pod *corev1.Pod, snap *snapshot) bool {
	if pod.Spec.Affinity == nil || pod.Spec.Affinity.PodAffinity == nil {
		return true
	}
	terms := pod.Spec.Affinity.PodAffinity.RequiredDuringSchedulingIgnoredDuringExecution
	anyTermMatches := false
	allTermsMatch := true
	matchesOwnTerms := true
	for _, t := range terms {
		if !snap.hasLabel(t.TopologyKey) {
			return false
		}
		if slices.ContainsFunc(snap.pods, func(other *corev1.Pod) bool { return snap.matches(t, pod, other) }) {
			anyTermMatches = true
		} else {
			allTermsMatch = false
		}
		if !snap.matches(t, pod, pod) {
			matchesOwnTerms = false
		}
	}

	mayBeFirst := matchesOwnTerms && !anyTermMatches
	return allTermsMatch || mayBeFirst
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
	selectors := snap.parsedSelectors()
	inNamespaces := other.Namespace == owner.Namespace
	if len(t.Namespaces) > 0 || t.NamespaceSelector != nil {
		inNamespaces = slices.Contains(t.Namespaces, other.Namespace) || selectors.selects(t.NamespaceSelector, snap.namespaces[other.Namespace])
	}
	return inNamespaces && selectors.selects(t.LabelSelector, other.Labels)
}
