package syncloop

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// Failing a pod with an unsupported feature would make its controller replace it without end.
func TestUnsupportedPodStaysPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.rejections["gpu"] = reason.UnsupportedField
		p := &v1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "gpu", UID: "gpu"},
			Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "c"}}},
		}
		deliver := func(edit func(*v1.Pod)) []lifecycle.Info {
			p = p.DeepCopy()
			edit(p)
			w.Deliver(t.Context(), "api", []*v1.Pod{p})
			time.Sleep(time.Minute) // housekeeping
			synctest.Wait()
			return w.Snapshot()
		}
		w.Deliver(t.Context(), "file", nil)
		for _, edit := range []func(*v1.Pod){
			func(*v1.Pod) {},
			func(p *v1.Pod) { p.Labels = map[string]string{"a": "b"} },
			func(p *v1.Pod) {
				p.Generation = 2
				p.Spec.Containers[0].Resources.Requests = v1.ResourceList{v1.ResourceCPU: resource.MustParse("1")}
			},
		} {
			if workers := deliver(edit); len(workers) > 0 {
				t.Fatalf("the pod got a worker: %+v", workers)
			}
		}
		w.mu.Lock()
		if !slices.Contains(w.log, "hold gpu UnsupportedField") || slices.Contains(w.log, "reject gpu UnsupportedField") {
			t.Errorf("calls: %q", w.log)
		}
		w.mu.Unlock()
		if n := len(w.recorder.Events); n != 1 {
			t.Errorf("%d events, want 1", n)
		}
		workers := deliver(func(p *v1.Pod) { p.DeletionTimestamp = new(metav1.Now()) })
		if len(workers) != 1 || workers[0].Pod.DeletionTimestamp == nil {
			t.Errorf("after the deletion: %+v, want a worker that terminates the pod", workers)
		}
	})
}

// Holding a pod that ran before a reboot would leave it ready, and so in its Services.
func TestUnsupportedPodThatHasRunFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.rejections["gpu"] = reason.UnsupportedField
		w.Deliver(t.Context(), "api", []*v1.Pod{{
			ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "gpu", UID: "gpu"},
			Spec:       v1.PodSpec{Containers: []v1.Container{{Name: "c"}}},
			Status:     v1.PodStatus{Phase: v1.PodRunning},
		}})
		synctest.Wait()
		w.mu.Lock()
		defer w.mu.Unlock()
		if slices.Contains(w.log, "hold gpu UnsupportedField") || !slices.Contains(w.log, "reject gpu UnsupportedField") {
			t.Errorf("calls: %q, want a rejection", w.log)
		}
	})
}
