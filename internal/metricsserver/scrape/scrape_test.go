package scrape

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"go.uber.org/goleak"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const period = 15 * time.Second

// A fixture is a Scraper with a fake client, log and event recorder. The tests in
// test/integration/scraping use the real client.
type fixture struct {
	*Scraper
	t        *testing.T
	store    *store.Store
	registry *prometheus.Registry
	began    time.Time
	claimed  atomic.Bool // the node "stateless" has gained a claim

	mu        sync.Mutex
	faults    map[string]v1alpha1.Reason // by node, or by "disk " and node
	calls     map[string][]time.Duration // likewise
	connected map[string]bool
	output    []string
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{
		t: t, store: store.New(store.Config{Resolution: period, DiskResolution: time.Minute}), registry: prometheus.NewPedanticRegistry(), began: time.Now(),
		faults: map[string]v1alpha1.Reason{}, calls: map[string][]time.Duration{}, connected: map[string]bool{},
	}
	f.Scraper = New(Config{
		Store: f.store, Client: f, Resolution: period, DiskResolution: time.Minute, Timeout: 10 * time.Second,
		HasPods:       func(node string) bool { return node != "idle" && node != "virtual" },
		MayHaveClaims: func(node string) bool { return node != "stateless" || f.claimed.Load() },
		Event: func(t *store.Target, kind, reason, message string) {
			fmt.Fprintln(f, "event", t.Name, kind, reason, message)
		},
		Registerer: f.registry, Log: slog.New(slog.NewTextHandler(f, nil)),
	})
	return f
}

func scenario(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		stop := testkit.Run(t, f.Run)
		test(t, f)
		if stop(); len(f.connected) > 0 {
			t.Errorf("connections left: %v", f.connected)
		}
	})
}

func (f *fixture) call(ctx context.Context, node, key string) error {
	f.mu.Lock()
	f.calls[key], f.connected[node] = append(f.calls[key], time.Since(f.began)), true
	fault := f.faults[key]
	f.mu.Unlock()
	if fault == "" {
		return nil
	}
	if fault == v1alpha1.Timeout {
		<-ctx.Done()
	}
	return &v1alpha1.Failure{Reason: fault, Message: "broken", Remedy: "fix it"}
}

func (f *fixture) Usage(ctx context.Context, t *store.Target, use func(*store.Report)) error {
	if t.Name == "late" && f.store.Snapshot(t.Name) == nil {
		time.Sleep(9 * time.Second) // in the handshake
	}
	s := store.Sample{Counter: store.Counter{Time: time.Now().UnixMilli(), CPU: int64(time.Since(f.began)) + 1}, Memory: 1}
	r := &store.Report{Node: s, Containers: []store.ContainerSample{{Sample: s}}, Clock: time.Now(), Trust: v1alpha1.ByAddress}
	switch t.Name {
	case "skewed":
		r.Clock = r.Clock.Add(-time.Hour)
	case "insecure":
		r.Trust = v1alpha1.Insecure
	case "compact":
		r.Disk = func() *store.Disk { return &store.Disk{Received: time.Now()} }
	case "idle", "blind":
		r.Containers = nil
	case "virtual", "mute":
		r = &store.Report{}
	case "flapping":
		if time.Since(f.began)/time.Minute%2 == 0 {
			r.Containers = nil
		}
	}
	err := f.call(ctx, t.Name, t.Name)
	if err == nil {
		use(r)
	}
	return err
}

func (f *fixture) Summary(ctx context.Context, t *store.Target) (*store.Disk, *store.Report, error) {
	shared := []store.Volume{{Claim: "orders", Filesystem: store.Filesystem{UsedBytes: 7, Inodes: store.Unknown}}}
	return &store.Disk{Received: time.Now(), Pods: []store.PodDisk{
		{Namespace: "bank", Name: "forged", Volumes: shared},
		{Namespace: "shop", Name: "db", EphemeralBytes: 5, Volumes: shared},
		{Namespace: "shop", Name: "dump", Volumes: shared},
	}}, &store.Report{Detailed: true, Node: store.Sample{Detail: store.Detail{RSS: 9}}}, f.call(ctx, t.Name, "disk "+t.Name)
}

func (f *fixture) Disconnect(node string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.connected, node)
}

func (f *fixture) Forget(node string) { f.Disconnect(node) }

func (f *fixture) Write(line []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.output = append(f.output, string(line))
	return len(line), nil
}

func (f *fixture) fail(key string, reason v1alpha1.Reason) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.faults[key] = reason
}

// take returns the times of the calls since the last take.
func (f *fixture) take(key string) []time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	defer delete(f.calls, key)
	return f.calls[key]
}

// wantOutput checks the log lines and events since its last call.
func (f *fixture) wantOutput(want ...string) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.EqualFunc(f.output, want, strings.Contains) {
		f.t.Errorf("output %q, want %q", f.output, want)
	}
	f.output = nil
}

func (f *fixture) add(names ...string) {
	for _, name := range names {
		f.Set(store.Target{Name: name, Ready: true})
	}
}

func (f *fixture) status(node string) v1alpha1.ScrapeStatus {
	r, _ := f.store.Record(node)
	return r.Status
}

// exposes checks that /metrics contains the texts, and lacks those prefixed with "!".
func (f *fixture) exposes(texts ...string) {
	f.t.Helper()
	families, err := f.registry.Gather()
	if err != nil {
		f.t.Fatal(err)
	}
	var page strings.Builder
	for _, family := range families {
		if _, err := expfmt.MetricFamilyToText(&page, family); err != nil {
			f.t.Fatal(err)
		}
	}
	for _, text := range texts {
		if bare, absent := strings.CutPrefix(text, "!"); strings.Contains(page.String(), bare) == absent {
			f.t.Errorf("want %s in:\n%.4000s", text, &page)
		}
	}
}

func wait(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func names(n int) (list []string) {
	for i := range n {
		list = append(list, fmt.Sprint("node-", i))
	}
	return list
}

func TestReadyWithinOnePeriod(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.fail("hung", v1alpha1.Timeout)
		f.add(append(names(500), "hung")...)
		for f.Ready() != nil {
			if wait(100 * time.Millisecond); time.Since(f.began) >= period {
				t.Fatal(f.Ready())
			}
		}
		f.exposes(`metrics_server_storage_points{type="node"} 500`, `metrics_server_storage_points{type="container"} 500`)
		if f.add("new"); f.Ready() != nil {
			t.Errorf("a new node ends readiness: %v", f.Ready())
		}
	})
}

func TestStartupWithScarceCPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.store.Demand(store.AllNodes)
		f.add(names(80)...)
		dispatch := func() time.Time {
			var visits sync.WaitGroup
			defer visits.Wait()
			return f.dispatch(t.Context(), &visits)
		}
		for f.Ready() != nil {
			if wait(time.Second); time.Since(f.began) > 5*period {
				t.Fatal(f.Ready())
			}
			dispatch()
		}
		if took := time.Since(f.began); took < 80/visitsPerDispatch*time.Second {
			t.Errorf("ready after %s: the visits were not paced", took)
		}
		f.exposes(`metrics_server_storage_points{type="node"} 80`)
		if calls := f.take("disk node-0"); len(calls) > 0 {
			t.Errorf("storage was collected at %v, before the usage of all", calls)
		}
		if wait(2 * period); !dispatch().After(time.Now()) {
			t.Error("visits are paced after the start")
		}
		wait(period)
		if dispatch(); f.store.Disk("node-0") == nil {
			t.Error("storage is not collected after the start")
		}
	})
}

func TestLateFirstSampleGivesARateInTheFirstPeriod(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("late")
		wait(period - time.Second)
		if usage, _ := f.store.Snapshot("late").NodeUsage(); usage.CPU != 1e9 {
			t.Errorf("sampled at %v: %+v", f.take("late"), usage)
		}
	})
}

func TestSpreadAndIndependent(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		all := names(600)
		for _, name := range all[:60] {
			f.fail(name, v1alpha1.Timeout)
		}
		f.add(all...)
		wait(5 * period)
		perSecond := make([]int, 15)
		for _, name := range all[60:] {
			calls := f.take(name)
			last := calls[len(calls)-1]
			perSecond[last%period/time.Second]++
			s := f.store.Snapshot(name)
			if s.Node.Window != period {
				t.Fatalf("%s, scraped at %v: window: got %v, want %v", name, calls, s.Node.Window, period)
			}
			if s.Node.CPU != 1e9 {
				t.Fatalf("%s, scraped at %v: CPU: got %v, want 1e9", name, calls, s.Node.CPU)
			}
			if s.Received.Sub(f.began) != last {
				t.Fatalf("%s, scraped at %v: time of receipt: got %v, want %v", name, calls, s.Received.Sub(f.began), last)
			}
		}
		if slices.Min(perSecond) < 18 || slices.Max(perSecond) > 54 {
			t.Errorf("scrapes in each second: %v, want about 36", perSecond)
		}
		if err := f.Live(); err != nil {
			t.Error(err)
		}
	})
}

func TestStuckSchedulerIsNotLive(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		if wait(time.Hour); f.Live() != nil {
			t.Errorf("without nodes: %v", f.Live())
		}
		if f.lastDispatch.Store(&f.began); f.Live() == nil {
			t.Error("live after an hour without a dispatch")
		}
	})
}

func TestFailureAndRecovery(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("a")
		wait(3 * period)
		f.take("a")
		f.fail("a", v1alpha1.ConnectionRefused)
		wait(2 * period)
		switch calls := f.take("a"); {
		case len(calls) != 3:
			t.Errorf("got calls at %v, want three, with one retry", calls)
		case calls[1]-calls[0] != period/10:
			t.Errorf("the delay of the retry: got %v, want %v", calls[1]-calls[0], period/10)
		case f.store.Snapshot("a") == nil:
			t.Errorf("the last usage was not kept: %+v", f.status("a"))
		}
		f.exposes(`metrics_server_node_scrape_status{node="a",reason="ConnectionRefused",state="Failing"} 1`,
			`metrics_server_kubelet_request_total{success="false"} 3`, `metrics_server_node_points{node="a"} 2`)
		wait(time.Hour)
		if err := f.Ready(); !strings.Contains(fmt.Sprint(err), "broken; fix it") || f.status("a").Points != 0 {
			t.Errorf("after an hour: %v, %+v", err, f.status("a"))
		}
		f.wantOutput("cannot be scraped", "event a Warning FailedToScrape ConnectionRefused: broken; fix it")
		f.fail("a", "")
		wait(2 * period)
		f.wantOutput("scraped again", "event a Normal ScrapeRecovered")
		switch s := f.status("a"); {
		case s.State != v1alpha1.OK:
			t.Errorf("state: got %v, want %v", s.State, v1alpha1.OK)
		case s.Points != 2:
			t.Errorf("points: got %v, want 2", s.Points)
		case s.Failure != nil:
			t.Errorf("failure: got %+v, want none", s.Failure)
		}
	})
}

func TestNodeThatIsNotReady(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.fail("a", v1alpha1.ConnectionRefused)
		f.Set(store.Target{Name: "a"})
		wait(40 * period)
		if calls := f.take("a"); len(calls) < 10 || len(calls) > 13 {
			t.Errorf("want a back-off to four periods: %v", calls)
		}
		f.wantOutput("waiting for a node")
		f.exposes(`state="Waiting"`, `!success="false"`)
		f.fail("a", "")
		f.add("a")
		if wait(time.Second); f.status("a").State != v1alpha1.OK {
			t.Error("not scraped as soon as it is ready")
		}
	})
}

func TestNewNode(t *testing.T) {
	scenario(t, func(_ *testing.T, f *fixture) {
		f.fail("a", v1alpha1.HandshakeFailed)
		f.Set(store.Target{Name: "a", Ready: true, Created: time.Now()})
		wait(59 * time.Second)
		f.wantOutput("waiting for a node")
		wait(2 * period)
		f.wantOutput("cannot be scraped", "FailedToScrape")
	})
}

func TestSkippedNode(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("a")
		wait(period)
		f.take("a")
		f.Set(store.Target{Name: "a", Skip: "it is virtual"})
		wait(period)
		if calls := f.take("a"); len(calls) > 0 || !strings.Contains(f.store.WhyNoNode("a"), "skipped: it is virtual") {
			t.Errorf("calls at %v; %s", calls, f.store.WhyNoNode("a"))
		}
		f.exposes(`state="Skipped"`, "!last_request_time")
	})
}

func TestChurnLeavesNothing(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.fail("node-0", v1alpha1.Timeout)
		for round := range 20 {
			f.add(names(10)...)
			wait(time.Duration(round) * time.Second)
			for _, name := range names(10) {
				f.Remove(name)
			}
			f.exposes("!node-")
		}
		wait(time.Second)
		f.exposes("!node-")
		if n := len(f.nodes) + len(f.store.Records()) + len(f.connected); n > 0 {
			t.Errorf("left: %v, %v, %v", f.nodes, f.store.Records(), f.connected)
		}
	})
}

func TestUpstreamMetrics(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("a")
		wait(period)
		f.exposes("metrics_server_manager_tick_duration_seconds_count 1", `metrics_server_kubelet_request_total{success="true"}`,
			`metrics_server_kubelet_request_duration_seconds_bucket{node="a",le="0.005"}`, `metrics_server_kubelet_last_request_time_seconds{node="a"} 9.4668481`)
		if diff := cmp.Diff(tickBuckets(period)[10:], []float64{10, 12.5, 15, 22.5, 30}); diff != "" {
			t.Error(diff)
		}
	})
}

func TestDisk(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.fail("disk b", v1alpha1.Forbidden)
		f.fail("disk c", v1alpha1.Forbidden)
		f.add("a", "b", "c")
		f.store.Demand(store.AllNodes)
		wait(4 * time.Minute)
		if a, b := f.take("disk a"), f.take("disk b"); len(a) != 4 || len(b) != 1 {
			t.Errorf("requested at %v, and where it is forbidden at %v", a, b)
		}
		if s := f.status("b"); s.State != v1alpha1.OK || reasonOf(s.DiskFailure) != v1alpha1.Forbidden {
			t.Errorf("%+v", s)
		}
		f.wantOutput("volumes and ephemeral storage are not collected")
		f.registry.MustRegister(NewStorageCollector(f.store, func(_, namespace, _ string) bool { return namespace == "shop" }))
		f.exposes(`metrics_server_volume_used_bytes{namespace="shop",node="a",persistentvolumeclaim="orders"} 7`,
			`metrics_server_pod_ephemeral_storage_used_bytes{namespace="shop",node="a",pod="db"} 5`, "!metrics_server_volume_inodes{", "!bank")
		f.fail("disk b", "")
		if wait(diskDeniedBackoff); f.store.Disk("b") == nil || f.status("b").DiskFailure != nil {
			t.Error("the rule was added, and nothing is collected")
		}
	})
}

func TestWarnings(t *testing.T) {
	scenario(t, func(_ *testing.T, f *fixture) {
		f.add("skewed")
		wait(time.Minute)
		f.wantOutput("with a problem", "event skewed Warning ClockSkew the node's clock is 1h0m0s behind")
		f.add("insecure")
		wait(90 * time.Minute)
		f.wantOutput("kubelets are not verified", "kubelets are not verified")
		f.exposes(`reason="ClockSkew",state="OK"`, `metrics_server_kubelet_trust_nodes{trust="Insecure"} 1`)
	})
}
