package eviction

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/layerstats"
	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A lazyRuntime measures a layer only on request. The ID of a pod's container is the pod's name.
type lazyRuntime struct {
	*host
	walkTime map[string]time.Duration
	walks    map[string]int // guarded by mu
}

func (r *lazyRuntime) ContainerStats(ctx context.Context) ([]*runtimeapi.ContainerStats, error) {
	all, err := r.host.ContainerStats(ctx)
	all = slices.DeleteFunc(all, func(c *runtimeapi.ContainerStats) bool { return c.Attributes.Id == exitedID })
	for _, c := range all {
		c.Attributes.Id = c.Attributes.Labels["io.kubernetes.pod.uid"]
		c.WritableLayer = nil
	}
	return all, err
}

func (r *lazyRuntime) Snapshots(context.Context) ([]string, error) { return nil, nil }

func (r *lazyRuntime) SnapshotUsage(ctx context.Context, key string) (bytes, inodes uint64, err error) {
	r.do(func() {
		r.walks[key]++
		bytes = *r.pods[types.UID(key)].usage.Containers[0].Rootfs.UsedBytes
	})
	select {
	case <-time.After(r.walkTime[key]):
		return bytes, 1, nil
	case <-ctx.Done():
		return 0, 0, ctx.Err()
	}
}

func (r *lazyRuntime) write(pod string, bytes uint64) {
	r.do(func() { r.pods[types.UID(pod)].usage.Containers[0].Rootfs.UsedBytes = &bytes })
}

// evictedAfter advances the clock, and returns the pods that have been evicted.
func (r *lazyRuntime) evictedAfter(d time.Duration) (pods string) {
	time.Sleep(d)
	synctest.Wait()
	r.do(func() {
		for _, line := range r.log {
			if words := strings.Fields(line); words[0] == "Evicted" {
				pods += words[1]
			}
		}
	})
	return pods
}

func startLazy(t *testing.T, walkTime map[string]time.Duration, subjects ...subject) *lazyRuntime {
	t.Helper()
	h := newHost(subjects...)
	h.devices[imageDir] = h.devices[nodeDir]
	r := &lazyRuntime{host: h, walkTime: walkTime, walks: map[string]int{}}
	policy, err := Parse(hard("imagefs.available", "100"))
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	meter := layerstats.New(r, new(walks.Scheduler), log)
	testkit.Run(t, meter.Run)
	testkit.Run(t, New(Config{
		Policy: policy, Dir: nodeDir, Machine: h, Runtime: r, Cgroups: h, Logs: h, Volumes: h, Files: otherFiles{h}, Workers: h, Statuses: h,
		Layers: meter, RunningContainers: func(uid types.UID) []string { return []string{string(uid)} },
		Images: h.removeImages, Containers: h.removeContainers, Changed: func() {},
		Recorder: &record.FakeRecorder{}, Node: &v1.ObjectReference{}, Metrics: prometheus.NewRegistry(), Log: log,
	}).Run)
	return r
}

func TestOnlyLimitedLayersAreWalked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		limited := subjectOf("limited", layer(10, 1))
		limited.pod.Spec.Containers[0].Resources.Limits = v1.ResourceList{v1.ResourceEphemeralStorage: resource.MustParse("50")}
		r := startLazy(t, nil, limited, subjectOf("unlimited", layer(500, 1)))
		if got := r.evictedAfter(time.Hour + time.Second); got != "" {
			t.Fatalf("evicted %s", got)
		}
		r.write("limited", 51)
		if got := r.evictedAfter(9 * time.Second); got != "limited" {
			t.Errorf("the next round evicted %q", got)
		}
		if r.walks["unlimited"] != 0 {
			t.Errorf("the layer without a limit was walked %d times", r.walks["unlimited"])
		}
	})
}

func TestSlowLayerIsNotOverlooked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startLazy(t, map[string]time.Duration{"large": 25 * time.Second}, subjectOf("large", layer(10, 1)), subjectOf("small", layer(100, 1)))
		r.evictedAfter(time.Hour + time.Second)
		r.write("large", 850)
		// The first round after the walk begins at 39 s. The small layer may wait there for the large one's turn.
		if got := r.evictedAfter(40 * time.Second); got != "large" {
			t.Errorf("evicted %q", got)
		}
	})
}

func TestFillingDiskIsMeasuredInAdvance(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := startLazy(t, map[string]time.Duration{"large": 25 * time.Second}, subjectOf("large", layer(10, 1)), subjectOf("small", layer(100, 1)))
		r.evictedAfter(time.Second)
		for written := uint64(50); written <= 800; written += 50 {
			r.write("large", written)
			if got := r.evictedAfter(10 * time.Second); got != "" {
				t.Fatalf("evicted %s at %d bytes", got, written)
			}
		}
		r.write("large", 850)
		if got := r.evictedAfter(15 * time.Second); got != "large" {
			t.Errorf("the round that crossed the threshold evicted %q", got)
		}
	})
}

func TestExitedLayersCountUnderPressure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("crasher", layer(10, 1)), subjectOf("web", layer(400, 1)))
		r := &lazyRuntime{host: h, walks: map[string]int{}}
		meter := layerstats.New(r, new(walks.Scheduler), slog.New(slog.DiscardHandler))
		testkit.Run(t, meter.Run)
		start(t, h, hard("imagefs.available", "100"), singleNode, func(c *Config) {
			c.Runtime, c.Layers = r, meter
			c.RunningContainers = func(types.UID) []string { return nil }
			c.ExitedContainers = func(uid types.UID) map[string]string { return map[string]string{string(uid): "c"} }
		})
		r.write("crasher", 520)
		if got := r.evictedAfter(time.Minute); got != "crasher" {
			t.Errorf("evicted %q", got)
		}
	})
}

// staleLayers has the sizes of layers whose last result is always stale, and whose next result is always near.
type staleLayers map[string]uint64

func (staleLayers) Refresh(context.Context, []string, time.Duration) {}

func (staleLayers) MeasuringSince(string) time.Time { return time.Now() }

func (s staleLayers) Layer(id string) (stats.FsStats, bool) {
	return stats.FsStats{Time: metav1.NewTime(time.Now().Add(-staleAfter)), UsedBytes: new(s[id]), InodesUsed: new(uint64(1))}, true
}

func TestWaitForLayersIsLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHost(subjectOf("large", layer(10, 1)), subjectOf("small", layer(100, 1)))
		r := &lazyRuntime{host: h}
		start(t, h, hard("imagefs.available", "100"), singleNode, func(c *Config) {
			c.Runtime, c.Layers = r, staleLayers{"large": 850, "small": 100}
			c.RunningContainers = func(uid types.UID) []string { return []string{string(uid)} }
		})
		r.evictedAfter(time.Hour + time.Second)
		r.write("large", 850)
		if got := r.evictedAfter(maxLayerWait / 2); got != "" {
			t.Fatalf("evicted %q without waiting", got)
		}
		if got := r.evictedAfter(maxLayerWait); got != "large" {
			t.Errorf("evicted %q", got)
		}
	})
}
