package stats

import (
	"context"
	"io/fs"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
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

// slowWorld needs 7 s for each call to the runtime and for the logs.
type slowWorld struct{ *world }

func slowly[T any](ctx context.Context, call func() (T, error)) (result T, err error) {
	if !retry.Sleep(ctx, 7*time.Second) {
		return result, ctx.Err()
	}
	return call()
}

func (w slowWorld) ImageFS(ctx context.Context) (*runtimeapi.ImageFsInfoResponse, error) {
	return slowly(ctx, func() (*runtimeapi.ImageFsInfoResponse, error) { return w.world.ImageFS(ctx) })
}

func (w slowWorld) ContainerStats(ctx context.Context) ([]*runtimeapi.ContainerStats, error) {
	return slowly(ctx, func() ([]*runtimeapi.ContainerStats, error) { return w.world.ContainerStats(ctx) })
}

func (w slowWorld) SandboxNetwork(ctx context.Context, id string) (*runtimeapi.NetworkUsage, error) {
	return slowly(ctx, func() (*runtimeapi.NetworkUsage, error) { return w.world.SandboxNetwork(ctx, id) })
}

func (w slowWorld) ImageOfSandbox(ctx context.Context, id string) (string, error) {
	return slowly(ctx, func() (string, error) { return w.world.ImageOfSandbox(ctx, id) })
}

func (w slowWorld) LogUsage(ctx context.Context, pod *v1.Pod) (map[string]statsapi.FsStats, error) {
	return slowly(ctx, func() (map[string]statsapi.FsStats, error) { return w.world.LogUsage(ctx, pod) })
}

// Slow calls reach a client that polls rarely, one collection later.
func TestSlowCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.broken["processes of /pods/podu/new"] = fs.ErrNotExist // so that the network comes from the runtime too
		cfg := w.config()
		cfg.Runtime, cfg.Logs = slowWorld{w}, slowWorld{w}
		c, stop := run(t, cfg)
		defer stop()
		if total := last(t, c).Summary.Pods[0].EphemeralStorage; total != nil {
			t.Errorf("before the runtime has responded: got the total %d, want none", *total.UsedBytes)
		}

		var text []byte
		for range 2 {
			time.Sleep(5 * time.Minute)
			text, _ = c.CadvisorMetrics(t.Context())
		}
		if !strings.Contains(string(text), sandboxLabels) {
			t.Errorf("no series has the sandbox's image:\n%s", text)
		}
		s := last(t, c).Summary
		switch p := s.Pods[0]; {
		case s.Node.Runtime == nil:
			t.Error("the runtime's filesystems are missing")
		case p.Network == nil:
			t.Error("the pod's network is missing")
		case p.EphemeralStorage == nil:
			t.Error("the pod's ephemeral storage is missing")
		case *p.EphemeralStorage.UsedBytes != 131:
			t.Errorf("bytes of ephemeral storage: got %v, want 131", *p.EphemeralStorage.UsedBytes)
		}
	})
}
