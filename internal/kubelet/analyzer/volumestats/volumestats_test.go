package volumestats

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clientrecord "k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

func TestFirstMeasurementIsImmediate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		a, stop := run(t, w.config())
		defer stop()
		advance(10 * time.Second)
		late := pod("u", "there", "late")
		w.set(func() { w.pods, w.hidden["/u/late"] = []*v1.Pod{late}, true })
		a.Trigger()
		advance(0)
		got := a.Volumes(late)
		switch {
		case len(got) != 1:
			t.Fatalf("got the volumes %+v, want one", got)
		case got[0].Name != "there":
			t.Fatalf("volume: got %q, want there", got[0].Name)
		case *got[0].UsedBytes != 8:
			t.Fatalf("used bytes: got %v, want 8", *got[0].UsedBytes)
		case got[0].Stale:
			t.Fatal("the stats are stale")
		case got[0].Method != podvolumes.ByWalk:
			t.Fatalf("method: got %v, want %v", got[0].Method, podvolumes.ByWalk)
		case !got[0].Ephemeral:
			t.Fatal("the volume does not count as ephemeral")
		case got[0].Source != "emptyDir":
			t.Fatalf("source: got %q, want emptyDir", got[0].Source)
		}
		w.set(func() { w.hidden["/u/late"] = false })
		advance(2 * time.Second)
		if got := a.Volumes(late); len(got) != 2 {
			t.Errorf("two seconds after it was mounted: %+v", got)
		}
		w.set(func() { w.pods = nil })
		a.Trigger()
		advance(0)
		if got := a.Volumes(late); len(got) != 0 {
			t.Errorf("the pod is gone: %+v", got)
		}
	})
}

// The runtime mounts an image volume, and an unused volume is not mounted, so the analyzer must not poll for their paths.
func TestImageVolumeIsNotAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := pod("u", "data", "image", "unused")
		p.Spec.Containers = p.Spec.Containers[:2]
		p.Spec.Volumes[1].VolumeSource = v1.VolumeSource{Image: &v1.ImageVolumeSource{Reference: "app"}}
		w.pods = []*v1.Pod{p}
		w.hidden["/u/image"] = true
		w.hidden["/u/unused"] = true
		a, stop := run(t, w.config())
		defer stop()
		advance(0)

		a.mu.Lock()
		defer a.mu.Unlock()
		if a.updateLocked(p) {
			t.Error("the pod counts as having a volume that is not mounted yet")
		}
	})
}

// An emptyDir's capacity is its sizeLimit. Its available space is the smaller of the remaining
// limit and the free disk space.
func TestSizeIsTheLimit(t *testing.T) {
	usage := func(size, used, left uint64) podvolumes.Usage {
		return podvolumes.Usage{Method: podvolumes.ByWalk, CapacityBytes: &size, UsedBytes: &used, AvailableBytes: &left}
	}
	limited := func(limit string, medium v1.StorageMedium) v1.VolumeSource {
		return v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{Medium: medium, SizeLimit: new(resource.MustParse(limit))}}
	}
	for name, test := range map[string]struct {
		source         v1.VolumeSource
		measured, want podvolumes.Usage
	}{
		"a limit":               {limited("100", ""), usage(1000, 30, 500), usage(100, 30, 70)},
		"beyond it":             {limited("100", ""), usage(1000, 130, 500), usage(100, 130, 0)},
		"a disk that is full":   {limited("100", ""), usage(1000, 30, 5), usage(100, 30, 5)},
		"more than the disk":    {limited("2k", ""), usage(1000, 30, 500), usage(1000, 30, 500)},
		"none":                  {v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}, usage(1000, 30, 500), usage(1000, 30, 500)},
		"in memory":             {limited("100", v1.StorageMediumMemory), usage(1000, 30, 500), usage(1000, 30, 500)},
		"another kind":          {v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{}}, usage(1000, 30, 500), usage(1000, 30, 500)},
		"nothing known of size": {limited("100", ""), podvolumes.Usage{}, podvolumes.Usage{}},
	} {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(withSizeLimit(&v1.Volume{Name: "v", VolumeSource: test.source}, test.measured), test.want); diff != "" {
				t.Errorf("(-got +want):\n%s", diff)
			}
		})
	}
}

// Volumes that share a path are measured once.
func TestSharedPath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		one, other := pod("one", "v", "w"), pod("other", "v")
		w.pods, w.same, w.takes = []*v1.Pod{one, other}, "/srv", 10*time.Millisecond
		a, stop := run(t, w.config())
		defer stop()
		advance(5 * time.Second)
		if got := len(a.Volumes(one)) + len(a.Volumes(other)); got != 3 {
			t.Errorf("%d of 3 have stats", got)
		}
		w.set(func() {
			if len(w.calls) != 1 {
				t.Errorf("%d measurements of it", len(w.calls))
			}
		})
	})
}

// Many pods are each measured once per period, evenly spread.
func TestSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		const pods = 200
		for i := range pods {
			w.pods = append(w.pods, pod(fmt.Sprintf("uid-%d", i), "v"))
		}
		_, stop := run(t, w.config())
		defer stop()
		advance(2 * time.Minute) // every pod has reached its slot
		w.set(func() { w.calls = nil })
		busiest := 0
		for range 6 {
			before := 0
			w.set(func() { before = len(w.calls) })
			advance(10 * time.Second)
			w.set(func() { busiest = max(busiest, len(w.calls)-before) })
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.calls) != pods {
			t.Errorf("%d measurements in a period, want %d", len(w.calls), pods)
		}
		if busiest > pods/2 {
			t.Errorf("%d of %d measurements in ten seconds", busiest, pods)
		}
	})
}

// Slow volumes are measured less often.
func TestSlowWalksBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.pods, w.takes = []*v1.Pod{pod("u", "big")}, time.Minute
		_, stop := run(t, w.config())
		defer stop()
		advance(time.Hour)
		if n := w.count("/u/big"); n < 4 || n > 6 {
			t.Errorf("%d walks of a minute in an hour, want a tenth of the time", n)
		}
	})
}

func TestHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p, other := pod("u", "good", "bad"), pod("o", "v")
		w.pods = []*v1.Pod{p, other}
		cfg := w.config()
		cfg.Timeout = 5 * time.Second
		a, stop := run(t, cfg)
		defer stop()
		advance(time.Second)
		hang := make(chan struct{})
		w.set(func() { w.hang["/u/bad"] = hang })
		advance(2 * time.Minute)
		bad := w.count("/u/bad")
		var good int
		for range 4 {
			advance(time.Minute)
			good = w.count("/u/good")
		}
		if n := w.count("/u/bad"); n != bad {
			t.Errorf("%d attempts on a hung mount, want one", n-bad+1)
		}
		if n := w.count("/o/v"); n < 5 || good < 5 {
			t.Errorf("beside a volume that hangs, others were measured %d and %d times in six minutes", n, good)
		}
		states := map[string]bool{}
		for _, v := range a.Volumes(p) {
			states[v.Name] = v.Stale
		}
		if diff := cmp.Diff(states, map[string]bool{"good": false, "bad": true}); diff != "" {
			t.Errorf("stale (-got +want):\n%s", diff)
		}
		if n := strings.Count(w.log.String(), "cannot measure volume"); n != 1 {
			t.Errorf("told %d times:\n%s", n, &w.log)
		}
		advance(10 * time.Minute)
		if got := a.Volumes(p); len(got) != 1 {
			t.Errorf("after very long: %+v, want only what is known", got)
		}
		w.set(func() { delete(w.hang, "/u/bad") })
		close(hang)
		advance(2 * time.Minute)
		if got := a.Volumes(p); len(got) != 2 || got[1].Stale {
			t.Errorf("after recovery: %+v", got)
		}
		before := w.count("/u/bad")
		advance(5 * time.Minute)
		if n := w.count("/u/bad") - before; n < 4 {
			t.Errorf("measured %d times in five minutes after it hung: it paused as if that had been work", n)
		}
	})
}

// Run returns even if a measurement does not.
func TestHangDoesNotBlockShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		hang := make(chan struct{})
		w.pods, w.hang["/u/v"] = []*v1.Pod{pod("u", "v")}, hang
		_, stop := run(t, w.config())
		advance(time.Second)
		started := time.Now()
		stop()
		if since := time.Since(started); since != 0 {
			t.Errorf("it took %v", since)
		}
		close(hang)
	})
}

func TestFailure(t *testing.T) {
	for name, test := range map[string]struct {
		err  error
		told int
	}{
		"broken":  {errors.New("input/output error"), 1},
		"gone":    {fmt.Errorf("stat: %w", os.ErrNotExist), 0},
		"no size": {podvolumes.ErrNoUsage, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				p := pod("u", "v")
				w.pods = []*v1.Pod{p}
				a, stop := run(t, w.config())
				defer stop()
				advance(time.Second)
				w.set(func() { w.fail["/u/v"] = test.err })
				advance(3 * time.Minute)
				switch got := a.Volumes(p); {
				case len(got) != 1:
					t.Errorf("got the volumes %+v, want one", got)
				case !got[0].Stale:
					t.Error("the stats are not marked as stale")
				case got[0].UsedBytes == nil:
					t.Error("the last usage was not kept")
				}
				if n := strings.Count(w.log.String(), "cannot measure volume"); n != test.told {
					t.Errorf("told %d times, want %d", n, test.told)
				}
				w.set(func() { delete(w.fail, "/u/v") })
				advance(2 * time.Minute)
				if got := a.Volumes(p); len(got) != 1 || got[0].Stale {
					t.Errorf("fixed: %+v", got)
				}
			})
		})
	}
}

func TestOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		p := pod("u", "v")
		w.pods = []*v1.Pod{p}
		cfg := w.config()
		cfg.Period = -1
		a, stop := run(t, cfg)
		defer stop()
		a.Trigger()
		advance(time.Hour)
		switch {
		case len(a.Volumes(p)) != 0:
			t.Errorf("got the volumes %+v, want none", a.Volumes(p))
		case len(w.calls) != 0:
			t.Errorf("got the measurements %v, want none", w.calls)
		case !strings.Contains(w.log.String(), "volumeStatsAggPeriod is negative"):
			t.Errorf("the log does not name the setting: %s", &w.log)
		}
	})
}

// A zero period means the default, which kubeadm's configuration relies on.
func TestPeriod(t *testing.T) {
	for period, want := range map[time.Duration]time.Duration{0: time.Minute, time.Second: time.Second, -1: time.Minute} {
		if a := New(Config{Period: period}); a.cfg.Period != want || a.off != (period < 0) {
			t.Errorf("%v: a period of %v, off %v; want %v", period, a.cfg.Period, a.off, want)
		}
	}
}

// A restart preserves the stats and causes no burst of measurements.
func TestRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		for i := range 50 {
			w.pods = append(w.pods, pod(fmt.Sprintf("uid-%d", i), "v"))
		}
		cfg := w.config()
		cfg.File = filepath.Join(t.TempDir(), "volumes.json")
		a, stop := run(t, cfg)
		advance(10 * time.Second)
		before := a.Volumes(w.pods[7])
		stop()

		// The pod sources have not synced yet.
		pods := w.pods
		w.set(func() { w.pods, w.calls = nil, nil })
		a, stop = run(t, cfg)
		defer stop()
		advance(5 * time.Second)
		w.set(func() { w.pods = pods })
		a.Trigger()
		advance(0)
		after := a.Volumes(pods[7])
		switch {
		case len(after) != 1 || len(before) != 1:
			t.Errorf("got %d volumes before a restart and %d after it, want one", len(before), len(after))
		case *after[0].UsedBytes != *before[0].UsedBytes:
			t.Errorf("used bytes after a restart: got %v, want %v", *after[0].UsedBytes, *before[0].UsedBytes)
		case before[0].Time.Sub(after[0].Time).Abs() > time.Second:
			t.Errorf("the time after a restart: got %v, want %v", after[0].Time, before[0].Time)
		}
		var n int
		w.set(func() { n = len(w.calls) })
		if n > 10 {
			t.Errorf("%d of 50 were measured at once", n)
		}
		advance(time.Minute)
		if n := w.count("/uid-7/v"); n != 1 {
			t.Errorf("measured %d times in the first minute", n)
		}
	})
}

func TestReusedWalkRetainsItsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.pods = []*v1.Pod{pod("u", "mail")}
		w.walked = time.Now()
		cfg := w.config()
		cfg.File = filepath.Join(t.TempDir(), "volumes.json")
		check := func(a *Analyzer, when string) {
			switch got := a.Volumes(w.pods[0]); {
			case len(got) != 1:
				t.Errorf("%s: got the volumes %+v, want one", when, got)
			case got[0].Stale:
				t.Errorf("%s: the stats are stale", when)
			case !got[0].AsOf().Equal(w.walked):
				t.Errorf("%s: the stats are as of %v, want %v", when, got[0].AsOf(), w.walked)
			}
		}

		a, stop := run(t, cfg)
		advance(20 * time.Minute)
		stop()
		check(a, "after 20 minutes")

		restarted := New(cfg)
		restarted.load()
		check(restarted, "after a restart")
	})
}

// An event is emitted when an abnormal condition appears or changes, but not again after a restart.
func TestAbnormal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		sick := pod("u", "data")
		w.pods = []*v1.Pod{pod("other", "data"), sick}
		w.hidden["/other/data"] = true
		sent := clientrecord.NewFakeRecorder(10)
		cfg := w.config()
		cfg.Events, cfg.File = sent, filepath.Join(t.TempDir(), "volumes.json")
		a, stop := run(t, cfg)
		defer func() { stop() }()
		const event = "Warning VolumeConditionAbnormal Volume data: "
		for _, step := range []struct {
			abnormal *string
			want     []string
		}{
			{nil, nil},
			{new(""), nil},
			{new("a bad disk"), []string{event + "a bad disk"}},
			{new("a bad disk"), nil},
			{new("two bad disks"), []string{event + "two bad disks"}},
			{new(""), nil},
			{new("a bad disk"), []string{event + "a bad disk"}},
		} {
			w.set(func() { w.abnormal = step.abnormal })
			advance(2 * time.Minute)
			var got []string
			for len(sent.Events) > 0 {
				got = append(got, <-sent.Events)
			}
			if !slices.Equal(got, step.want) {
				t.Errorf("events %q, want %q", got, step.want)
			}
			if diff := cmp.Diff(step.abnormal, a.Volumes(sick)[0].Abnormal); diff != "" {
				t.Errorf("abnormal (-want +got):\n%s", diff)
			}
		}
		stop()
		_, stop = run(t, cfg)
		advance(2 * time.Minute)
		if len(sent.Events) > 0 {
			t.Errorf("after a restart: %s", <-sent.Events)
		}
	})
}

func TestLoadRejects(t *testing.T) {
	for name, test := range map[string]struct{ content, want string }{
		"damaged": {"{", "is damaged"},
		"newer":   {`{"version": 2}`, "newer Holdfast"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld()
			cfg := w.config()
			cfg.File = filepath.Join(t.TempDir(), "volumes.json")
			if err := os.WriteFile(cfg.File, []byte(test.content), 0o600); err != nil {
				t.Fatal(err)
			}
			New(cfg).load()
			if !strings.Contains(w.log.String(), test.want) {
				t.Errorf("log %s, want %q", &w.log, test.want)
			}
		})
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"version":1,"pods":{"u":{"v":{"measured":"2026-01-02T03:04:05Z","method":"walk","usedBytes":1}}}}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if r, err := parse(data); err == nil && r.Version != fileVersion {
			t.Errorf("version %d", r.Version)
		}
	})
}

// Volumes map to claims as they do upstream.
func TestClaims(t *testing.T) {
	p := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "db"}}
	for name, test := range map[string]struct {
		source    v1.VolumeSource
		claim     string
		ephemeral bool
	}{
		"claim":             {v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}, "data", false},
		"generic ephemeral": {v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}, "db-v", false},
		"emptyDir":          {v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}, "", true},
		"emptyDir, memory":  {v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{Medium: v1.StorageMediumMemory}}, "", false},
		"configMap":         {v1.VolumeSource{ConfigMap: &v1.ConfigMapVolumeSource{}}, "", true},
		"secret":            {v1.VolumeSource{Secret: &v1.SecretVolumeSource{}}, "", false},
		"hostPath":          {v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{}}, "", false},
		"CSI, inline":       {v1.VolumeSource{CSI: &v1.CSIVolumeSource{}}, "", false},
	} {
		v := &v1.Volume{Name: "v", VolumeSource: test.source}
		claim := workload.ClaimName(p, v)
		if claim != test.claim {
			t.Errorf("%s: claim: got %q, want %q", name, claim, test.claim)
		}
		if isEphemeral(v) != test.ephemeral {
			t.Errorf("%s: ephemeral: got %v, want %v", name, isEphemeral(v), test.ephemeral)
		}
		if kindOf(v) == "other" {
			t.Errorf("%s: the kind is unknown", name)
		}
	}
}

func TestNextAt(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	phases := map[time.Duration]bool{}
	for i := range 100 {
		uid := types.UID(fmt.Sprint("uid", i))
		at := nextAt(uid, now, 0, time.Minute)
		if wait := at.Sub(now); wait < 30*time.Second || wait > 90*time.Second {
			t.Errorf("%s: in %v", uid, wait)
		}
		if again := nextAt(uid, at, 0, time.Minute); again.Sub(at) != time.Minute {
			t.Errorf("%s: %v later, want a period", uid, again.Sub(at))
		}
		phases[at.Sub(now).Truncate(6*time.Second)] = true
	}
	if len(phases) < 10 {
		t.Errorf("they are not spread: %v", phases)
	}
}

// The metric name and label values match upstream's.
func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		w.pods = []*v1.Pod{pod("u", "v")}
		cfg := w.config()
		registry := prometheus.NewPedanticRegistry()
		cfg.Metrics = registry
		_, stop := run(t, cfg)
		advance(time.Second)
		stop()
		families, err := registry.Gather()
		switch {
		case err != nil:
			t.Fatal(err)
		case len(families) != 1:
			t.Fatalf("got the metrics %v, want one", families)
		case families[0].GetName() != "kubelet_volume_metric_collection_duration_seconds":
			t.Fatalf("name: got %q, want kubelet_volume_metric_collection_duration_seconds", families[0].GetName())
		}
		m := families[0].GetMetric()[0]
		if m.GetLabel()[0].GetName() != "metric_source" {
			t.Errorf("label: got %q, want metric_source", m.GetLabel()[0].GetName())
		}
		if m.GetLabel()[0].GetValue() != "du" {
			t.Errorf("the label's value: got %q, want du", m.GetLabel()[0].GetValue())
		}
		if m.GetHistogram().GetSampleCount() != 1 {
			t.Errorf("samples: got %v, want 1", m.GetHistogram().GetSampleCount())
		}
		for method, want := range map[podvolumes.Method]string{
			podvolumes.ByQuota: "fsquota", podvolumes.ByFilesystem: "statfs", podvolumes.ByDevice: "block", podvolumes.ByDriver: "driver.example",
		} {
			if got := metricSource(podvolumes.Usage{Method: method, Driver: "driver.example"}); got != want {
				t.Errorf("%s is %s, want %s", method, got, want)
			}
		}
	})
}
