package stats

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

func wantNumber(t *testing.T, what string, got *uint64, want uint64) {
	t.Helper()
	switch {
	case got == nil:
		t.Errorf("%s: got none, want %d", what, want)
	case *got != want:
		t.Errorf("%s: got %d, want %d", what, *got, want)
	}
}

func wantAbsent[T any](t *testing.T, what string, got *T) {
	t.Helper()
	if got != nil {
		t.Errorf("%s: got %+v, want none", what, *got)
	}
}

func TestSummary(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		first := last(t, c)
		if first.Failed || len(first.Summary.Pods) != 1 {
			t.Fatalf("failed %v, %s", first.Failed, &w.log)
		}
		if cpu := first.Summary.Pods[0].CPU; cpu.UsageNanoCores != nil || *cpu.UsageCoreNanoSeconds != 5e9 {
			t.Errorf("the first collection: %+v, want no rate", cpu)
		}
		w.set(func() { w.nanos = 7e9 })
		time.Sleep(10 * time.Second)
		synctest.Wait()
		s := last(t, c).Summary
		p := s.Pods[0]
		if got := *p.CPU.UsageNanoCores; got != 2e8 {
			t.Errorf("two seconds in ten: %d nanocores", got)
		}
		switch {
		case len(p.Containers) != 1:
			t.Fatalf("got the containers %+v, want one", p.Containers)
		case p.Containers[0].Name != "app":
			t.Fatalf("container: got %q, want app", p.Containers[0].Name)
		case p.Containers[0].StartTime.Unix() != 1_590_000_000:
			t.Fatalf("the container started at %v, want the newest that runs", p.Containers[0].StartTime)
		}
		if got := p.StartTime.Unix(); got != 1_580_000_000 {
			t.Errorf("the pod started at %d, want the creation of its sandbox", got)
		}
		app := p.Containers[0]
		wantNumber(t, "the container's available memory", app.Memory.AvailableBytes, 1100)
		wantNumber(t, "the container's layer", app.Rootfs.UsedBytes, 10)
		wantNumber(t, "the capacity for its layer", app.Rootfs.CapacityBytes, 200)
		wantNumber(t, "the container's logs", app.Logs.UsedBytes, 20)

		wantNumber(t, "bytes of ephemeral storage", p.EphemeralStorage.UsedBytes, 10+20+1+100)
		wantNumber(t, "inodes of ephemeral storage", p.EphemeralStorage.InodesUsed, 1+2+1+4)
		if got := p.EphemeralStorage.Time; got.Year() != 2000 {
			t.Errorf("ephemeral storage has the time %v, want the oldest of its parts, that of the fake clock", got)
		}
		wantNumber(t, "received bytes", p.Network.RxBytes, 77)
		if p.Network.Name != "eth0" {
			t.Errorf("interface: got %q, want eth0", p.Network.Name)
		}
		wantNumber(t, "processes", p.ProcessStats.ProcessCount, 3)

		if len(p.VolumeStats) != 4 {
			t.Fatalf("got the volumes %+v, want four", p.VolumeStats)
		}
		wantAbsent(t, "the first volume's claim", p.VolumeStats[0].PVCRef)
		if diff := cmp.Diff(&statsapi.PVCReference{Namespace: "ns", Name: "claim"}, p.VolumeStats[1].PVCRef); diff != "" {
			t.Errorf("the second volume's claim (-want +got):\n%s", diff)
		}
		device := p.VolumeStats[3]
		wantNumber(t, "a device's size", device.CapacityBytes, 7)
		wantAbsent(t, "a device's usage", device.UsedBytes)
		wantAbsent(t, "a device's inodes", device.Inodes)

		node := s.Node
		if node.NodeName != "node" {
			t.Errorf("node name: got %q, want node", node.NodeName)
		}
		if got := node.StartTime.Unix(); got != 1_500_000_000 {
			t.Errorf("the node started at %d, want 1500000000", got)
		}
		wantNumber(t, "the node's available memory", node.Memory.AvailableBytes, 4000)
		wantNumber(t, "the node's working set", node.Memory.WorkingSetBytes, 6000)
		wantNumber(t, "the node's RSS", node.Memory.RSSBytes, 5000)
		wantNumber(t, "the node's CPU", node.CPU.UsageNanoCores, 2e8)
		wantNumber(t, "bytes on the node's filesystem", node.Fs.UsedBytes, 40)
		wantNumber(t, "inodes on the node's filesystem", node.Fs.InodesUsed, 3)
		wantNumber(t, "bytes of images", node.Runtime.ImageFs.UsedBytes, 33)
		if node.Runtime.ContainerFs == nil {
			t.Error("the container filesystem is missing")
		}

		if got, want := systemNames(s), []string{"kubelet", "runtime", "pods"}; !slices.Equal(got, want) {
			t.Fatalf("system containers %v, want %v", got, want)
		}
		runtime := node.SystemContainers[1]
		wantNumber(t, "the runtime's CPU", runtime.CPU.UsageNanoCores, 4e8)
		wantNumber(t, "the runtime's working set", runtime.Memory.WorkingSetBytes, 55)
		if got := runtime.StartTime.Unix(); got != 1_550_000_000 {
			t.Errorf("the runtime started at %d, want 1550000000", got)
		}
	})
}

// A read error affects only its own entry, and the totals that contain it. Only CPU and memory cause a scrape error.
func TestPartialFailure(t *testing.T) {
	for part, missing := range map[string]func(*statsapi.Summary) bool{
		"machine":        func(s *statsapi.Summary) bool { return s.Node.Rlimit == nil },
		"/":              func(s *statsapi.Summary) bool { return s.Node.CPU == nil },
		"/pods":          func(s *statsapi.Summary) bool { return slices.Equal(systemNames(s), []string{"kubelet", "runtime"}) },
		"process 0":      func(s *statsapi.Summary) bool { return slices.Equal(systemNames(s), []string{"runtime", "pods"}) },
		"process 55":     func(s *statsapi.Summary) bool { return slices.Equal(systemNames(s), []string{"kubelet", "pods"}) },
		"listener":       func(s *statsapi.Summary) bool { return slices.Equal(systemNames(s), []string{"kubelet", "pods"}) },
		"/pods/podu":     func(s *statsapi.Summary) bool { return s.Pods[0].CPU == nil },
		"/pods/podu/new": func(s *statsapi.Summary) bool { return s.Pods[0].Containers[0].CPU == nil },
		"/kubelet":       func(s *statsapi.Summary) bool { return s.Node.Fs == nil },
		"/images":        func(s *statsapi.Summary) bool { return s.Node.Runtime == nil },
		"images":         func(s *statsapi.Summary) bool { return s.Node.Runtime == nil },
		"layers": func(s *statsapi.Summary) bool {
			return s.Pods[0].Containers[0].Rootfs == nil && s.Pods[0].EphemeralStorage == nil
		},
		"logs": func(s *statsapi.Summary) bool {
			return s.Pods[0].Containers[0].Logs == nil && s.Pods[0].EphemeralStorage == nil
		},
		"network": func(s *statsapi.Summary) bool { return s.Node.Network == nil && s.Pods[0].Network == nil },
	} {
		t.Run(strings.ReplaceAll(part, "/", "_"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				w.broken[part] = errors.New("broken")
				cfg := w.config()
				registry := prometheus.NewPedanticRegistry()
				cfg.Metrics = registry
				c, stop := run(t, cfg)
				defer stop()
				got := last(t, c)
				wantFailed := slices.Contains([]string{"machine", "/", "/pods/podu", "/pods/podu/new"}, part)
				if got.Failed != wantFailed || !missing(got.Summary) {
					t.Errorf("failed %v, summary %+v", got.Failed, got.Summary)
				}
				if text, err := c.ResourceMetrics(t.Context()); err != nil || strings.Contains(string(text), "resource_scrape_error 1") != wantFailed {
					t.Errorf("resource metrics: %v\n%s", err, text)
				}
				time.Sleep(25 * time.Second)
				synctest.Wait()
				if n := strings.Count(w.log.String(), "cannot read stats"); n != 1 {
					t.Errorf("told %d times:\n%s", n, &w.log)
				}
				if !slices.Contains(names(t, registry), "holdfast_stats_errors_total") {
					t.Error("it is not counted")
				}
				w.set(func() { clear(w.broken) })
				time.Sleep(10 * time.Second)
				synctest.Wait()
				if last(t, c).Failed || !strings.Contains(w.log.String(), "collection recovered") {
					t.Errorf("after recovery: %s", &w.log)
				}
			})
		})
	}
}

func systemNames(s *statsapi.Summary) []string {
	var all []string
	for i := range s.Node.SystemContainers {
		all = append(all, s.Node.SystemContainers[i].Name)
	}
	return all
}

// The runtime's PID is looked up once, and again after PID reuse. A process that is not visible is
// not an error.
func TestRuntimeProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		runtime := func() *statsapi.ContainerStats {
			time.Sleep(10 * time.Second)
			synctest.Wait()
			s := last(t, c).Summary
			for i := range s.Node.SystemContainers {
				if s.Node.SystemContainers[i].Name == "runtime" {
					return &s.Node.SystemContainers[i]
				}
			}
			return nil
		}
		lookups := func() (n int) {
			w.set(func() { n = w.lookups })
			return n
		}
		switch got := runtime(); {
		case got == nil:
			t.Error("the runtime has no stats")
		case *got.Memory.WorkingSetBytes != 55:
			t.Errorf("working set: got %v, want 55", *got.Memory.WorkingSetBytes)
		case lookups() != 1:
			t.Errorf("lookups: got %v, want 1", lookups())
		}
		w.set(func() { w.starts, w.listen = 1_560_000_000, 66 })
		switch got := runtime(); {
		case got == nil:
			t.Error("after a restart: the runtime has no stats")
		case *got.Memory.WorkingSetBytes != 66:
			t.Errorf("after a restart: working set: got %v, want 66", *got.Memory.WorkingSetBytes)
		case lookups() != 2:
			t.Errorf("after a restart: lookups: got %v, want 2", lookups())
		}
		w.set(func() { w.starts, w.listen = 1_570_000_000, 0 })
		if got := runtime(); got != nil || last(t, c).Failed {
			t.Errorf("a process that cannot be seen: %+v", got)
		}
	})
}

// The expected cgroups have series and are read once per collection. A missing or unreadable cgroup
// affects only its own series.
func TestCadvisor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.broken["files of 2"] = errors.New("it has just ended")
		w.swap = &statsapi.SwapStats{SwapUsageBytes: new(uint64(12))}
		c, stop := run(t, w.config())
		defer stop()
		get := func() string {
			t.Helper()
			data, err := c.CadvisorMetrics(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			return string(data)
		}
		got := get()
		for _, want := range []string{
			`machine_cpu_cores{boot_id="b",machine_id="",system_uuid=""} 2`,
			`container_cpu_usage_seconds_total{container="",id="/",image="",name="",namespace="",pod="",cpu="total"} 5 946684800000`,
			`container_memory_swap{container="",id="/",image="",name="",namespace="",pod=""} 12`,
			`container_spec_memory_swap_limit_bytes{container="",id="/",`,
			`container_processes{container="",id="/",image="",name="",namespace="",pod=""} 3`,
			`container_threads{container="",id="/",image="",name="",namespace="",pod=""} 3`,
			`container_memory_cache{container="",id="/pods",image="",name="",namespace="",pod=""} 77`,
			`container_memory_rss{container="",id="/pods/podu",image="",name="",namespace="ns",pod="web"} 500`,
			`container_network_receive_bytes_total{container="",id="/pods/podu/sandbox",image="pause:1",name="sandbox",namespace="ns",pod="web",interface="eth0"} 77`,
			`container_network_receive_bytes_total{container="",id="/",image="",name="",namespace="",pod="",interface="eth0"} 0`,
			`container_processes{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web"} 3`,
			`container_file_descriptors{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web"} 20`,
			`container_sockets{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web"} 4`,
			`container_start_time_seconds{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web"} 1.6e+09`,
			`container_fs_usage_bytes{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web",device="/dev/0-1"} 10`,
			`container_fs_limit_bytes{container="",id="/",image="",name="",namespace="",pod="",device="/dev/0-1"} 100`,
			`container_fs_reads_bytes_total{container="",id="/",image="",name="",namespace="",pod="",device="/dev/0-1"} 6`,
			`container_fs_reads_bytes_total{container="app",id="/pods/podu/new",image="app:1",name="new",namespace="ns",pod="web",device="/dev/8-0"} 5`,
		} {
			if !strings.Contains(got, want) {
				t.Errorf("no %s", want)
			}
		}
		for _, not := range []string{`container_fs_reads_bytes_total{container="",id="/",image="",name="",namespace="",pod="",device="/dev/8-0"}`, `id="/pods/podu/old"`, `id="/pods/podu/ended"`} {
			if strings.Contains(got, not) {
				t.Errorf("there is %s", not)
			}
		}
		w.set(func() { w.nanos = 7e9 })
		if get() != got {
			t.Error("two different responses for one collection")
		}
		w.set(func() { w.broken["/pods/podu"], w.broken["network"] = errors.New("broken"), errors.New("broken") })
		time.Sleep(10 * time.Second)
		synctest.Wait()
		got = get()
		for text, want := range map[string]bool{`id="/pods/podu"`: false, "network": false, `id="/pods/podu/new"`: true, `cpu="total"} 7`: true} {
			if strings.Contains(got, text) != want {
				t.Errorf("with a broken group and network, want %q in the metrics: %t; got:\n%s", text, want, got)
			}
		}
	})
}

func names(t *testing.T, registry *prometheus.Registry) []string {
	t.Helper()
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, f := range families {
		all = append(all, f.GetName())
	}
	return all
}

// A pod whose containers are down still has volume stats.
func TestContainersDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.down = true
		c, stop := run(t, w.config())
		defer stop()
		got := last(t, c)
		p := got.Summary.Pods[0]
		if got.Failed {
			t.Error("the collection has failed")
		}
		if len(p.VolumeStats) != 4 {
			t.Errorf("got the volumes %+v, want four", p.VolumeStats)
		}
		wantAbsent(t, "the pod's CPU", p.CPU)
		if p.Containers == nil || len(p.Containers) != 0 {
			t.Errorf("got the containers %#v, want an empty list", p.Containers)
		}
		wantNumber(t, "bytes of ephemeral storage", p.EphemeralStorage.UsedBytes, 121)
	})
}

// While the runtime hangs, requests wait only briefly and are served from the last collection, and only one
// runtime call is in flight.
func TestRuntimeHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		last(t, c)
		hang := make(chan struct{})
		w.set(func() { w.hang, w.written = hang, 1 })
		time.Sleep(12 * time.Second)
		synctest.Wait()
		began := time.Now()
		for range 50 {
			last(t, c)
		}
		var runtimeCalls int
		w.set(func() { runtimeCalls = w.runtimeCalls })
		if since := time.Since(began); since != maxWait || runtimeCalls != 2 {
			t.Errorf("50 requests took %v and called the runtime %d times", since, runtimeCalls-1)
		}
		time.Sleep(4 * time.Second) // past the collection's wait
		synctest.Wait()
		got := last(t, c)
		if r := got.Summary.Pods[0].Containers[0].Rootfs; r == nil || r.Time.Unix() != 1_700_000_000 {
			t.Errorf("the layer as last known: %+v", r)
		}
	})
}

func TestFirstIsWaitedFor(t *testing.T) {
	c := New(newWorld().config())
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := c.Last(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
}

func TestRate(t *testing.T) {
	at := time.Unix(100, 0)
	for name, test := range map[string]struct {
		last, now cpuReading
		want      *uint64
	}{
		"half a core":     {cpuReading{at, 1e9}, cpuReading{at.Add(2 * time.Second), 2e9}, new(uint64(5e8))},
		"idle":            {cpuReading{at, 1e9}, cpuReading{at.Add(time.Second), 1e9}, new(uint64(0))},
		"first":           {cpuReading{}, cpuReading{at, 1e9}, nil},
		"counter reset":   {cpuReading{at, 5e9}, cpuReading{at.Add(time.Second), 1e9}, nil},
		"no time between": {cpuReading{at, 1e9}, cpuReading{at, 2e9}, nil},
		"clock set back":  {cpuReading{at, 1e9}, cpuReading{at.Add(-time.Second), 2e9}, nil},
	} {
		if diff := cmp.Diff(rate(test.last, test.now), test.want); diff != "" {
			t.Errorf("%s (-got +want):\n%s", name, diff)
		}
	}
}

func TestResponses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		full, err := c.SummaryJSON(t.Context(), false)
		if err != nil {
			t.Fatal(err)
		}
		small, err := c.SummaryJSON(t.Context(), true)
		if err != nil {
			t.Fatal(err)
		}
		for name, test := range map[string]struct {
			data []byte
			want bool
		}{"full": {full, true}, "only_cpu_and_memory": {small, false}} {
			var s statsapi.Summary
			if err := json.Unmarshal(test.data, &s); err != nil {
				t.Fatal(err)
			}
			p := s.Pods[0]
			got := map[string]bool{
				"pod CPU": p.CPU != nil, "pod memory": p.Memory != nil, "node CPU": s.Node.CPU != nil,
				"container memory": p.Containers[0].Memory != nil, "three system containers": len(s.Node.SystemContainers) == 3,
				"volumes": p.VolumeStats != nil, "network": p.Network != nil, "node filesystem": s.Node.Fs != nil,
				"rlimit": s.Node.Rlimit != nil, "logs": p.Containers[0].Logs != nil, "processes": p.ProcessStats != nil,
			}
			want := map[string]bool{
				"pod CPU": true, "pod memory": true, "node CPU": true, "container memory": true, "three system containers": true,
				"volumes": test.want, "network": test.want, "node filesystem": test.want, "rlimit": test.want, "logs": test.want, "processes": test.want,
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s: which stats are present (-want +got):\n%s", name, diff)
			}
		}
		if again, _ := c.SummaryJSON(t.Context(), false); &again[0] != &full[0] {
			t.Error("one collection was encoded twice")
		}
	})
}

// The Summary includes the health reported by CSI drivers and otherwise matches upstream's.
func TestVolumeHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		c, stop := run(t, w.config())
		defer stop()
		data, err := c.SummaryJSON(t.Context(), false)
		if err != nil {
			t.Fatal(err)
		}
		var health struct {
			Pods []struct {
				Volume []struct {
					Name              string
					VolumeHealthStats *struct{ Abnormal *bool }
				}
			}
		}
		if err := json.Unmarshal(data, &health); err != nil {
			t.Fatal(err)
		}
		got := map[string]string{}
		for _, v := range health.Pods[0].Volume {
			got[v.Name] = "nobody says"
			if h := v.VolumeHealthStats; h != nil {
				got[v.Name] = fmt.Sprint(*h.Abnormal)
			}
		}
		want := map[string]string{"scratch": "nobody says", "data": "nobody says", "again": "false", "disk": "true"}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("health (-got +want):\n%s", diff)
		}
		var s statsapi.Summary
		if err := json.Unmarshal(data, &s); err != nil {
			t.Fatal(err)
		}
		plain, err := json.Marshal(last(t, c).Summary)
		if err != nil {
			t.Fatal(err)
		}
		again, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		if string(again) != string(plain) {
			t.Errorf("a reader with upstream's type has %s, want %s", again, plain)
		}
	})
}

// The list is golden: changing a name or a label breaks dashboards.
func TestSeries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		cfg := w.config()
		registry := prometheus.NewPedanticRegistry()
		cfg.Metrics = registry
		c := New(cfg)
		if got := names(t, registry); len(got) != 0 {
			t.Errorf("before the first collection: %v", got)
		}
		defer begin(t, c)()
		last(t, c)
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		got := map[string]int{}
		for _, f := range families {
			var labels []string
			for _, l := range f.GetMetric()[0].GetLabel() {
				labels = append(labels, l.GetName())
			}
			if isAbnormal := f.GetMetric()[0].GetGauge().GetValue(); f.GetName() == "kubelet_volume_stats_health_status_abnormal" && isAbnormal != 1 {
				t.Errorf("a volume that is abnormal has %v", isAbnormal)
			}
			got[f.GetName()+"{"+strings.Join(labels, ",")+"}"] = len(f.GetMetric())
		}
		const volume = "{method,namespace,pod,source,volume}"
		const claim = "{namespace,persistentvolumeclaim}"
		want := map[string]int{
			"kubelet_volume_stats_used_bytes" + claim: 1, "kubelet_volume_stats_inodes_used" + claim: 1, "kubelet_volume_stats_capacity_bytes" + claim: 1,
			"kubelet_volume_stats_health_status_abnormal" + claim: 2,
			"holdfast_volume_used_bytes" + volume:                 3, "holdfast_volume_inodes_used" + volume: 3, "holdfast_volume_capacity_bytes" + volume: 1,
			"holdfast_volume_age_seconds" + volume: 4, "holdfast_volume_stale" + volume: 4,
			"holdfast_pod_ephemeral_storage_used_bytes{namespace,pod}":                 1,
			"kubelet_container_log_filesystem_used_bytes{container,namespace,pod,uid}": 1,
		}
		if diff := cmp.Diff(got, want); diff != "" {
			t.Errorf("series (-got +want):\n%s", diff)
		}
	})
}
