package localapi

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestHasBacklog(t *testing.T) {
	pods := func(n int, pod corev1.Pod) []*corev1.Pod { return slices.Repeat([]*corev1.Pod{&pod}, n) }
	unseen := corev1.Pod{}
	bound := corev1.Pod{Spec: corev1.PodSpec{NodeName: "node"}}
	deleted := corev1.Pod{ObjectMeta: metav1.ObjectMeta{DeletionTimestamp: &metav1.Time{}}}
	waiting := corev1.Pod{Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.PodScheduled, Reason: corev1.PodReasonUnschedulable}}}}

	for name, tc := range map[string]struct {
		pods []*corev1.Pod
		want bool
	}{
		"the first pod":     {nil, false},
		"at the limit":      {pods(100, waiting), false},
		"above the limit":   {slices.Concat(pods(1, waiting), pods(100, unseen)), true},
		"a burst that fits": {pods(200, unseen), false},
		"most pods run":     {slices.Concat(pods(150, waiting), pods(200, bound)), false},
		"scaled down":       {slices.Concat(pods(1, waiting), pods(200, deleted)), false},
	} {
		if got := hasBacklog(tc.pods); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
