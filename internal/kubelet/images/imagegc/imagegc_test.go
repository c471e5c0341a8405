package imagegc

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	v1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A host fakes the runtime, its disk and the desired pods.
type host struct {
	mu       sync.Mutex
	images   []*runtimeapi.Image
	used     []string
	sandbox  string
	desired  []string
	unknown  bool
	capacity int64
	other    int64 // bytes used by data other than images
	listErr  error
	stuck    map[string]error // images that cannot be removed
	removed  []string
	scans    int
}

func (m *host) Images(context.Context) ([]*runtimeapi.Image, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.scans++
	return slices.Clone(m.images), m.listErr
}

func (m *host) UsedImages(context.Context) ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.used), nil
}

func (m *host) SandboxImage(context.Context) (string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sandbox, nil
}

func (m *host) RemoveImage(_ context.Context, ref string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.stuck[ref]; err != nil {
		return err
	}
	m.images = slices.DeleteFunc(m.images, func(i *runtimeapi.Image) bool { return i.GetId() == ref })
	m.removed = append(m.removed, ref)
	return nil
}

func (m *host) space(context.Context) (Space, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	used := m.other
	for _, i := range m.images {
		used += int64(i.GetSize())
	}
	return Space{Capacity: m.capacity, Available: m.capacity - used}, nil
}

func (m *host) desiredImages() ([]string, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.desired), !m.unknown
}

func (m *host) do(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *host) gone() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return strings.Join(m.removed, "")
}

type rig struct {
	*host
	*Collector
	t       *testing.T
	events  *record.FakeRecorder
	metrics *prometheus.Registry
}

// start runs a Collector on m. It must be called in a synctest bubble.
func start(t *testing.T, m *host, policy Policy) *rig {
	t.Helper()
	r := &rig{host: m, t: t, events: record.NewFakeRecorder(100), metrics: prometheus.NewRegistry()}
	r.Collector = New(Config{
		Policy: policy, Runtime: m, Space: m.space, DesiredImages: m.desiredImages, Events: r.events,
		Node: &v1.ObjectReference{Kind: "Node", Name: "n"}, Metrics: r.metrics, Log: slog.New(slog.NewTextHandler(t.Output(), nil)),
	})
	testkit.Run(t, r.Run)
	synctest.Wait()
	return r
}

func (r *rig) after(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (r *rig) wantGone(want string) {
	r.t.Helper()
	if got := r.gone(); got != want {
		r.t.Errorf("removed %q, want %q", got, want)
	}
}

func (r *rig) wantEvents(want ...string) {
	r.t.Helper()
	var got []string
	for len(r.events.Events) > 0 {
		kind, rest, _ := strings.Cut(<-r.events.Events, " ")
		reason, _, _ := strings.Cut(rest, " ")
		got = append(got, kind+" "+reason)
	}
	if diff := cmp.Diff(got, want); diff != "" {
		r.t.Errorf("events: %s", diff)
	}
}

func full(images ...*runtimeapi.Image) *host {
	return &host{images: images, capacity: 1000, other: 900 - 100*int64(len(images))}
}

func TestFreesSpace(t *testing.T) {
	for name, test := range map[string]struct {
		change func(m *host)
		want   string
	}{
		"down to the low threshold":         {func(*host) {}, "a"},
		"as much as is needed":              {func(m *host) { m.other += 50 }, "ab"},
		"nothing below the high threshold":  {func(m *host) { m.other -= 60 }, ""},
		"not what a container uses":         {func(m *host) { m.used = []string{"a"} }, "b"},
		"not what a desired pod names":      {func(m *host) { m.desired = []string{"a", "b"} }, "c"},
		"not what sandboxes are made of":    {func(m *host) { m.sandbox = "a" }, "b"},
		"not what is pinned":                {func(m *host) { m.images[0].Pinned = true }, "b"},
		"what cannot be removed is skipped": {func(m *host) { m.stuck = map[string]error{"a": errors.New("busy")} }, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := full(image("a"), image("b"), image("c"))
				test.change(m)
				r := start(t, m, Policy{})
				r.wantGone(test.want)
			})
		})
	}
}

func TestCannotFreeEnough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := full(image("a"))
		m.other += 100
		r := start(t, m, Policy{})
		r.wantGone("a")
		r.wantEvents("Warning FreeDiskSpaceFailed")
		if err := r.Err(); err != nil {
			t.Errorf("after one failure: %v", err)
		}
		r.after(5 * time.Minute)
		r.wantEvents("Warning FreeDiskSpaceFailed", "Warning ImageGCFailed") // the second time in a row
		if err := r.Err(); err == nil || !strings.Contains(err.Error(), "90% of 0 MiB used") {
			t.Errorf("after two failures: %v", err)
		}
		m.do(func() { m.other = 0 })
		r.after(spaceCheckInterval)
		r.wantEvents()
		if err := r.Err(); err != nil {
			t.Errorf("with room: %v", err)
		}
	})
}

func TestOneFailureIsNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := full(image("a"))
		m.listErr = errors.New("the runtime is away")
		r := start(t, m, Policy{})
		r.wantEvents()
		m.do(func() { m.listErr = nil })
		r.after(5 * time.Minute)
		r.wantEvents()
		r.wantGone("a")
	})
}

func TestInvalidCapacity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, &host{}, Policy{})
		r.wantEvents("Warning InvalidDiskCapacity")
	})
}

func TestWaitsForAllSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := full(image("a"), image("b"))
		m.unknown = true
		r := start(t, m, Policy{})
		r.after(10 * time.Minute)
		r.wantGone("")
		if err := r.DeleteUnused(t.Context()); !errors.Is(err, ErrNotSynced) {
			t.Errorf("DeleteUnused = %v, want an error", err)
		}
		m.do(func() { m.unknown, m.desired = false, []string{"a"} })
		r.after(time.Second)
		r.wantGone("b")
		r.wantEvents()
	})
}

func TestMinimumAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := full()
		m.other = 0
		r := start(t, m, Policy{HighThresholdPercent: 85, LowThresholdPercent: 80, MinAge: 8 * time.Minute})
		r.after(time.Minute)
		m.do(func() { m.images, m.other = []*runtimeapi.Image{image("a")}, 800 })
		r.after(4 * time.Minute) // detected
		r.wantGone("")
		if err := r.DeleteUnused(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantGone("")
		r.after(10 * time.Minute)
		r.wantGone("a")
	})
}

func TestLongMinimumAgeAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := start(t, full(image("a")), Policy{HighThresholdPercent: 85, LowThresholdPercent: 80, MinAge: time.Hour})
		r.after(55 * time.Minute)
		r.wantGone("")
		r.after(10 * time.Minute)
		r.wantGone("a")
	})
}

func TestRemovesByAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &host{images: []*runtimeapi.Image{image("a"), image("b"), image("c", pinned)}, used: []string{"b"}, capacity: 1000}
		r := start(t, m, Policy{HighThresholdPercent: 100, LowThresholdPercent: 80, MinAge: time.Minute, MaxAge: 12 * time.Minute})
		r.after(11 * time.Minute)
		r.wantGone("")
		r.after(5 * time.Minute)
		r.wantGone("a") // unused since the first scan
		m.do(func() { m.used = nil })
		r.after(10 * time.Minute)
		r.wantGone("a")
		r.after(10 * time.Minute)
		r.wantGone("ab")
		const want = `# HELP kubelet_image_garbage_collected_total Images removed because they were unused for too long (age) or to free disk space (space).
# TYPE kubelet_image_garbage_collected_total counter
kubelet_image_garbage_collected_total{reason="age"} 2
`
		if err := testutil.GatherAndCompare(r.metrics, strings.NewReader(want)); err != nil {
			t.Error(err)
		}
	})
}

func TestMaximumAgeCountsFromRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &host{images: []*runtimeapi.Image{image("a")}, capacity: 1000}
		r := start(t, m, Policy{HighThresholdPercent: 100, LowThresholdPercent: 80, MinAge: time.Second, MaxAge: time.Minute})
		r.wantGone("")
		r.after(6 * time.Minute)
		r.wantGone("a")
	})
}

func TestDeleteUnused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &host{
			images: []*runtimeapi.Image{image("a"), image("b"), image("c", pinned), image("d")},
			used:   []string{"b"}, desired: []string{"d"}, capacity: 1000,
		}
		r := start(t, m, Policy{HighThresholdPercent: 100, LowThresholdPercent: 80})
		r.wantGone("")
		if err := r.DeleteUnused(t.Context()); err != nil {
			t.Error(err)
		}
		r.wantGone("a")
	})
}

func TestScanInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := &host{capacity: 1000}
		r := start(t, m, Policy{})
		r.after(time.Hour)
		if m.scans != 13 {
			t.Errorf("scanned %d times in an hour, want once at the start and once in 5 minutes", m.scans)
		}
	})
}
