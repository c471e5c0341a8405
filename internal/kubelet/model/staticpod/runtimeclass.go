package staticpod

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// ApplyRuntimeClass adds a RuntimeClass's overhead (unless the pod sets one), node selector and
// tolerations to a static pod. Upstream leaves that to API admission, which static pods bypass. With
// upstream, the mirror therefore shows an overhead that the pod does not have.
//
// The API server rejects a pod whose node selector conflicts with its class. Here the pod gets both
// requirements, so no node admits it.
func ApplyRuntimeClass(pod *corev1.Pod, class *nodev1.RuntimeClass) {
	if class.Overhead != nil && len(pod.Spec.Overhead) == 0 {
		pod.Spec.Overhead = class.Overhead.PodFixed.DeepCopy()
	}
	if class.Scheduling == nil {
		return
	}
	for name, value := range class.Scheduling.NodeSelector {
		if own, ok := pod.Spec.NodeSelector[name]; ok && own != value {
			requireNodeLabel(pod, name, value)
			continue
		}
		if pod.Spec.NodeSelector == nil {
			pod.Spec.NodeSelector = map[string]string{}
		}
		pod.Spec.NodeSelector[name] = value
	}
	for _, t := range class.Scheduling.Tolerations {
		if !slices.ContainsFunc(pod.Spec.Tolerations, func(own corev1.Toleration) bool { return equality.Semantic.DeepEqual(own, t) }) {
			pod.Spec.Tolerations = append(pod.Spec.Tolerations, t)
		}
	}
}

// requireNodeLabel adds a node label to the pod's required node affinity.
func requireNodeLabel(pod *corev1.Pod, name, value string) {
	if pod.Spec.Affinity == nil {
		pod.Spec.Affinity = &corev1.Affinity{}
	}
	if pod.Spec.Affinity.NodeAffinity == nil {
		pod.Spec.Affinity.NodeAffinity = &corev1.NodeAffinity{}
	}
	affinity := pod.Spec.Affinity.NodeAffinity
	if affinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		affinity.RequiredDuringSchedulingIgnoredDuringExecution = &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{}}}
	}
	terms := affinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	for i := range terms { // terms are ORed, so each needs the label
		terms[i].MatchExpressions = append(terms[i].MatchExpressions, corev1.NodeSelectorRequirement{
			Key: name, Operator: corev1.NodeSelectorOpIn, Values: []string{value},
		})
	}
}
