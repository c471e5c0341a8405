package claimprotection

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
)

func TestStaticPodsProtectTheirClaims(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		deleted := func(name string) *v1.PersistentVolumeClaim {
			return &v1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{
				Namespace: "a", Name: name, UID: types.UID(name), DeletionTimestamp: &metav1.Time{}, Finalizers: []string{finalizer},
			}, Spec: v1.PersistentVolumeClaimSpec{VolumeName: name}}
		}
		podWith := func(namespace, claim string) *v1.Pod {
			return &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}, Spec: v1.PodSpec{Volumes: []v1.Volume{{
				VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim}},
			}}}}
		}
		unbound, mirror := deleted("unbound"), podWith("a", "unbound")
		unbound.Spec.VolumeName = ""
		mirror.Spec.NodeName = "node"
		client := fake.NewClientset(deleted("used"), deleted("unused"), unbound, mirror)
		factory := informers.NewSharedInformerFactory(client, 0)
		var static atomic.Pointer[[]*v1.Pod]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c, err := New(ctx, client, factory, func() ([]*v1.Pod, bool) {
			if pods := static.Load(); pods != nil {
				return *pods, true
			}
			return nil, false
		})
		if err != nil {
			t.Fatal(err)
		}
		factory.Start(ctx.Done())
		go c.Run(ctx)

		for _, step := range []struct {
			name         string
			pods         *[]*v1.Pod
			used, unused bool // whether the claim of that name is protected
		}{
			{"before the kubelet has read its sources", nil, true, true},
			{"with a static pod that has no mirror", &[]*v1.Pod{podWith("a", "used"), podWith("b", "unused"), mirror}, true, false},
			{"after its removal", &[]*v1.Pod{}, false, false},
		} {
			static.Store(step.pods)
			time.Sleep(5 * time.Second)
			for name, want := range map[string]bool{"used": step.used, "unused": step.unused, "unbound": false} {
				claim, err := client.CoreV1().PersistentVolumeClaims("a").Get(ctx, name, metav1.GetOptions{})
				if got := err == nil && len(claim.Finalizers) > 0; got != want {
					t.Errorf("%s: claim %q is protected: got %v, want %v", step.name, name, got, want)
				}
			}
		}
	})
}
