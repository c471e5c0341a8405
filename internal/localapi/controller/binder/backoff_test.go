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
