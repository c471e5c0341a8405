package binder

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestRejectionBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := func(owner types.UID, status corev1.PodStatus) *corev1.Pod {
			return testPod("p", func(p *corev1.Pod) {
				p.OwnerReferences, p.Status = []metav1.OwnerReference{{Kind: "ReplicaSet", UID: owner, Controller: new(true)}}, status
			})
		}
		pending, failed := pod("a", corev1.PodStatus{}), pod("a", corev1.PodStatus{Phase: corev1.PodFailed})
		evicted := pod("a", corev1.PodStatus{Phase: corev1.PodFailed, ContainerStatuses: []corev1.ContainerStatus{{ContainerID: "c"}}})

		r := newRejectionBackoff()
		r.observe(pending, evicted)
		r.observe(failed, failed)
		if got := r.reason(pending); got != "" {
			t.Fatalf("without a rejection: got %q", got)
		}
		for _, want := range []time.Duration{time.Second, 2 * time.Second, 4 * time.Second} {
			start := time.Now()
			r.observe(pending, failed)
			if r.reason(pending) == "" || r.reason(pod("b", corev1.PodStatus{})) != "" {
				t.Error("want a backoff for the pods of the same owner only")
			}
			<-r.expired
			if got := time.Since(start); got != want || r.reason(pending) != "" {
				t.Errorf("notified after %v with reason %q, want %v and none", got, r.reason(pending), want)
			}
		}
	})
}

func TestBackoffsStayInTheirNamespace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pod := func(namespace string, status corev1.PodStatus) *corev1.Pod {
			return testPod("p", func(p *corev1.Pod) {
				p.Namespace, p.Status = namespace, status
				p.OwnerReferences = []metav1.OwnerReference{{Kind: "ReplicaSet", UID: "web", Controller: new(true)}}
			})
		}
		own, imitation := pod("shop", corev1.PodStatus{}), pod("guest", corev1.PodStatus{})
		failed := pod("guest", corev1.PodStatus{
			Phase: corev1.PodFailed, Reason: "Evicted",
			Conditions: []corev1.PodCondition{{Type: corev1.DisruptionTarget, Reason: corev1.PodReasonTerminationByKubelet}},
		})

		rejections := newRejectionBackoff()
		evictions := newEvictionBackoff(rejections.expired)
		rejections.observe(imitation, failed)
		evictions.observe(imitation, failed)

		for name, reason := range map[string]func(*corev1.Pod) string{"rejection": rejections.reason, "eviction": evictions.reason} {
			if reason(imitation) == "" || reason(own) != "" {
				t.Errorf("after the %s: got the reasons %q in its namespace and %q in another, want only the first", name, reason(imitation), reason(own))
			}
		}
	})
}
