package binder

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
)

// relevant reports whether an update can change a scheduling decision.
func relevant(before, after any) bool {
	switch after := after.(type) {
	case *corev1.Pod:
		before := before.(*corev1.Pod)
		isPendingAndChanged := after.Spec.NodeName == "" && before.ResourceVersion != after.ResourceVersion
		hasEnded := terminal(before) != terminal(after)
		wasDeleted := (before.DeletionTimestamp == nil) != (after.DeletionTimestamp == nil)
		if isPendingAndChanged || hasEnded || wasDeleted {
			return true
		}
		return !equality.Semantic.DeepEqual(before.Spec, after.Spec) || !maps.Equal(before.Labels, after.Labels)
	case *corev1.Node:
		before := before.(*corev1.Node)
		return !equality.Semantic.DeepEqual(before.Spec, after.Spec) ||
			!equality.Semantic.DeepEqual(before.Status.Allocatable, after.Status.Allocatable) ||
			!slices.Equal(conditionTaints(before), conditionTaints(after)) ||
			!maps.Equal(before.Labels, after.Labels)
	case *corev1.Namespace:
		return !maps.Equal(before.(*corev1.Namespace).Labels, after.Labels)
	default: // claims, volumes, classes: few, and rarely updated
		return true
	}
}

// terminal reports whether a pod has released its node's resources.
func terminal(pod *corev1.Pod) bool {
	return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
}
