package stats

import (
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestRuntimeIsQueriedOnlyWhenNeeded(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*world, *Collector, *v1.Pod)
		want   int
	}{
		"nothing has changed": {func(*world, *Collector, *v1.Pod) { time.Sleep(maxLayerAge - time.Second) }, 0},
		"a minute has passed": {func(*world, *Collector, *v1.Pod) { time.Sleep(maxLayerAge) }, 1},
		"a layer has grown":   {func(w *world, _ *Collector, _ *v1.Pod) { w.written++ }, 1},
		"a container is new":  {func(_ *world, c *Collector, _ *v1.Pod) { delete(c.containers, "new") }, 1},
		"a container runs on another kernel": {func(w *world, _ *Collector, _ *v1.Pod) {
			w.broken["processes of /pods/podu/new"] = fs.ErrNotExist
		}, 2},
		"a pod has a limit": {func(_ *world, _ *Collector, pod *v1.Pod) {
			pod.Spec.Containers = []v1.Container{{Resources: v1.ResourceRequirements{Limits: v1.ResourceList{v1.ResourceEphemeralStorage: resource.MustParse("1Gi")}}}}
		}, 2},
		"the query fails": {func(w *world, _ *Collector, _ *v1.Pod) { w.written, w.broken["layers"] = 1, fs.ErrClosed }, 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				cfg, pods := w.config(), w.Pods()
				cfg.Pods = func() []*v1.Pod { return pods }
				c := New(cfg)
				c.collect(t.Context())
				tc.change(w, c, pods[0])
				c.collect(t.Context())
				last := c.collect(t.Context())
				if got := w.runtimeCalls - 1; got != tc.want {
					t.Errorf("%d queries in two collections, want %d", got, tc.want)
				}
				if last.Summary.Pods[0].Containers[0].Rootfs == nil {
					t.Error("the layer is missing")
				}
			})
		})
	}
}
