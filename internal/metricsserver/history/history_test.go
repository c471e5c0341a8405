package history

import (
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// TestSeriesModel compares a series with a map from each second to its value, under random periods,
// overlaps, repetitions and gaps of up to two hours.
func TestSeriesModel(t *testing.T) {
	random := rand.New(rand.NewPCG(testkit.Seed(t), 0))
	var s series
	model, now, recorded := map[int64]int64{}, int64(1_800_000_000), int64(0)
	for range 400 {
		period := []int64{0, 1, 15, 15, 60, 61, 300, random.Int64N(7200)}[random.IntN(8)]
		now += period
		start, value := now-1-random.Int64N(2*period+1), random.Int64N(1<<random.IntN(50)+1)
		s.add(start, now, value)
		for second := max(start, recorded); second < now; second++ {
			model[second] = value
		}
		recorded = now

		q := Query{Now: time.Unix(now+random.Int64N(200), 0), Window: time.Duration(1+random.IntN(60)) * time.Minute, Buckets: true}
		first, last := q.minutes()
		got := s.read(q)
		check := func(what string, from, to int64, gotMean, gotPeak *int64) (seconds float64) {
			var sum, peak float64
			for second := from * step; second < (to+1)*step; second++ {
				if value, ok := model[second]; ok {
					sum, peak, seconds = sum+float64(value), max(peak, float64(value)), seconds+1
				}
			}
			near := func(got *int64, want float64) bool { return got != nil && math.Abs(float64(*got)-want) <= 1+want/1e5 }
			switch {
			case seconds == 0 && gotMean != nil:
				t.Fatalf("%s: got the mean %d, want none without samples", what, *gotMean)
			case seconds > 0 && !near(gotMean, sum/seconds):
				t.Fatalf("%s: got %+v, want the mean %v over %v s", what, got, sum/seconds, seconds)
			case seconds > 0 && !near(gotPeak, peak):
				t.Fatalf("%s: got %+v, want the peak %v", what, got, peak)
			}
			return seconds
		}
		if got == nil {
			check("the window", first, last, nil, nil)
			continue
		}
		if seconds := check("the window", first, last, &got.Mean, &got.Peak); got.Measured.Seconds() != seconds || len(got.Means) != int(q.Window.Minutes())+1 {
			t.Fatalf("got %v measured in %d buckets, want %v s", got.Measured, len(got.Means), seconds)
		}
		for i := range got.Means {
			check(fmt.Sprint("bucket ", i), first+int64(i), first+int64(i), got.Means[i], got.Peaks[i])
		}
	}
}

type rig struct {
	*Recorder
	known *inventory.Pods
}

func newRig() rig {
	pods := new(inventory.Pods)
	return rig{New(pods, func() {}), pods}
}

func partial(name, uid string, containers ...string) *inventory.PartialPod {
	var p inventory.PartialPod
	p.Metadata.Namespace, p.Metadata.Name, p.Metadata.UID, p.Spec.NodeName = "ns", name, uid, "n1"
	for _, c := range containers {
		p.Spec.Containers = append(p.Spec.Containers, inventory.PartialContainer{Name: c})
	}
	return &p
}

const period = 15 * time.Second

func using(name string, cpu, memory int64) store.Container {
	return store.Container{Name: name, Series: store.Series{Usage: store.Usage{CPU: cpu, Memory: memory, UnixMilli: time.Now().UnixMilli(), Window: period}}}
}

// scrape waits for a period, and reports the pod "web" with containers that use the given CPU.
func (r rig) scrape(node string, cpu map[string]int64) {
	time.Sleep(period)
	pod := store.Pod{Namespace: "ns", Name: "web"}
	for name, n := range cpu {
		pod.Containers = append(pod.Containers, using(name, n, 1))
	}
	r.Stored(node, &store.Snapshot{Pods: []store.Pod{pod}}, nil)
}

func hour() Query { return Query{Now: time.Now(), Window: time.Hour} }

// expect checks the CPU of a container of "web", written as "mean/peak".
func (r rig) expect(t *testing.T, container, want string) {
	t.Helper()
	got := "none"
	web, _ := r.known.Get("ns", "web")
	if h := r.Pod(&web, container, hour()); h != nil {
		got = fmt.Sprint(h.CPU.Mean, "/", h.CPU.Peak)
	}
	if got != want {
		t.Errorf("container %q: got %s, want %s", container, got, want)
	}
}

func TestPeakOfAPodIsNotTheSumOfPeaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("web", "1", "a", "b"))
		r.scrape("n1", map[string]int64{"a": 100, "b": 10})
		r.scrape("n1", map[string]int64{"a": 20, "b": 50})
		r.scrape("n1", map[string]int64{"a": 60}) // b runs too, so this is no total
		r.expect(t, "", "90/110")
		r.expect(t, "a", "60/100")
		r.expect(t, "b", "30/50")
	})
}

func TestEphemeralContainerCountsOnlyInTheTotal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("web", "1", "a"))
		r.scrape("n1", map[string]int64{"a": 10})
		r.scrape("n1", map[string]int64{"a": 30, "debug": 100})
		r.expect(t, "", "70/130")
		r.expect(t, "a", "20/30")
		r.expect(t, "debug", "none")
	})
}

func TestHistoryBelongsToOnePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.scrape("n1", map[string]int64{"a": 999}) // not in the inventory
		r.known.Put(partial("web", "1", "a"))
		r.scrape("n2", map[string]int64{"a": 999}) // from another node
		r.scrape("n1", map[string]int64{"a": 50})
		r.expect(t, "", "50/50")

		r.known.Put(partial("web", "2", "a"))
		r.expect(t, "", "none")
		r.scrape("n1", map[string]int64{"a": 7})
		r.expect(t, "", "7/7")

		r.known.Delete(partial("web", "2"))
		time.Sleep(time.Minute)
		r.Stored("n1", &store.Snapshot{}, nil)
		if r.Removed("n2"); len(r.pods) != 0 || len(r.nodes) != 1 {
			t.Errorf("%d pods and %d nodes are retained, want 0 and 1", len(r.pods), len(r.nodes))
		}
	})
}

func TestSlowKubelet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var u usage
		time.Sleep(time.Hour)
		for range 3 { // repeated by successive scrapes
			u.add(store.Usage{CPU: 5, Memory: 7, UnixMilli: time.Now().UnixMilli(), Window: 5 * time.Minute})
		}
		if h := hour().history(&u, nil); h.CPU.Measured.Duration != 5*time.Minute || h.Memory.Measured.Duration != time.Minute {
			t.Errorf("got CPU for %v and memory for %v, want the rate's window and one minute", h.CPU.Measured, h.Memory.Measured)
		}
	})
}

func TestClockSetBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("web", "1", "a"))
		future := using("a", 999, 1)
		future.UnixMilli += 24 * time.Hour.Milliseconds()
		r.Stored("n1", &store.Snapshot{Pods: []store.Pod{{Namespace: "ns", Name: "web", Containers: []store.Container{future}}}}, nil)
		r.swept = future.UnixMilli / 1000
		r.scrape("n1", map[string]int64{"a": 5})
		r.expect(t, "", "5/5")
	})
}

func (r rig) measure(pod, claim string, used, available int64) {
	fs := store.Filesystem{UsedBytes: used, AvailableBytes: available}
	r.Stored("n1", nil, &store.Disk{Received: time.Now(), Node: fs, Pods: []store.PodDisk{
		{Namespace: "ns", Name: pod, Volumes: []store.Volume{{Claim: claim, Timestamp: time.Now(), Filesystem: fs}}},
	}})
}

func TestGrowth(t *testing.T) {
	const large = 100 << 40
	growth := func(rate float64, left ...time.Duration) *v1alpha1.Growth {
		g := &v1alpha1.Growth{Window: metav1.Duration{Duration: 10 * time.Minute}, BytesPerSecond: &rate}
		if len(left) > 0 {
			g.TimeUntilFull = &metav1.Duration{Duration: left[0]}
		}
		return g
	}
	for name, tc := range map[string]struct {
		at   func(second int64) (used, available int64) // for 0 to 6,000
		want *v1alpha1.Growth
	}{
		"steady":                  {func(s int64) (int64, int64) { return 10 * s, 96_000 - 10*s }, growth(10, time.Hour)},
		"slow, on a large volume": {func(s int64) (int64, int64) { return large + s, 6060 - s }, growth(1, time.Minute)},
		"idle before the window":  {func(s int64) (int64, int64) { return max(s-5400, 0), 660 - max(s-5400, 0) }, growth(1, time.Minute)},
		"idle":                    {func(int64) (int64, int64) { return 5, 5 }, growth(0)},
		"shrinking":               {func(s int64) (int64, int64) { return 6000 - s, 1 + s }, growth(-1)},
		"filled by a neighbour":   {func(s int64) (int64, int64) { return 5, 12_120 - 2*s }, growth(0, time.Minute)},
		"expanded":                {func(s int64) (int64, int64) { return s, 6000 - s + s/5300*3600 }, growth(1, time.Hour)},
		"full":                    {func(int64) (int64, int64) { return 5, 0 }, growth(0, 0)},
		"full in centuries":       {func(s int64) (int64, int64) { return s, large - s }, growth(1)},
		"free space unknown":      {func(s int64) (int64, int64) { return s, store.Unknown }, growth(1)},
		"a block volume":          {func(int64) (int64, int64) { return store.Unknown, store.Unknown }, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRig()
			r.known.Put(partial("db", "1"))
			var q Query
			for second := int64(0); second <= 6000; second += 30 {
				used, available := tc.at(second)
				r.measure("db", "data", used, available)
				if q = (Query{Now: time.Now(), Window: 10 * time.Minute}); second == 0 && r.VolumeGrowth("ns", "data", q) != nil {
					t.Errorf("%s: a growth from one reading", name)
				}
				time.Sleep(30 * time.Second)
			}
			if diff := cmp.Diff(r.VolumeGrowth("ns", "data", q), tc.want) + cmp.Diff(r.NodeGrowth("n1", q), tc.want); diff != "" {
				t.Errorf("%s (-got +want):\n%s", name, diff)
			}
		})
	}
}

func TestVolumesExpire(t *testing.T) {
	const claims = 3000
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("db", "1"))
		r.measure("unknown", "stray", 1, 1)
		for i := range claims {
			r.measure("db", fmt.Sprint(i), 1, 1)
		}
		if len(r.volumes) != claims || r.Volume("ns", "stray", hour()) != nil {
			t.Errorf("%d volumes, want %d of known pods", len(r.volumes), claims)
		}
		time.Sleep(30 * time.Minute)
		if r.measure("db", "0", 3, 1); r.Volume("ns", "0", hour()).Used.Peak != 3 || r.Volume("ns", "1", hour()).Used.Peak != 1 {
			t.Error("history does not outlast a pause")
		}
		time.Sleep(33 * time.Minute)
		if r.measure("db", "new", 1, 1); len(r.volumes) != 2 {
			t.Errorf("%d volumes an hour later, want 2", len(r.volumes))
		}
	})
}

func TestVolumeDoesNotRetainTheResponse(t *testing.T) {
	r := newRig()
	r.known.Put(partial("db", "1"))
	const size = 8 << 20
	before := heap()
	r.measure("db", strings.Repeat("x", size)[:4], 1, 1)
	if grown := heap() - before; grown > size/2 || len(r.volumes) != 1 {
		t.Errorf("%d volumes retain %d bytes, want one without its response", len(r.volumes), grown)
	}
	runtime.KeepAlive(r)
}

func heap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// TestMemory measures the heap after more than an hour in which every pod was replaced.
func TestMemory(t *testing.T) {
	for _, containers := range [][]string{{"a"}, {"a", "b"}, {"a", "b", "c", "d"}} {
		synctest.Test(t, func(t *testing.T) {
			const count = 500
			r := newRig()
			for generation := range 8 {
				var snapshot store.Snapshot
				for i := range count {
					r.known.Delete(partial(fmt.Sprint("frontend-", generation-1, "-", i), ""))
					pod := store.Pod{Namespace: "ns", Name: fmt.Sprint("frontend-", generation, "-", i)}
					r.known.Put(partial(pod.Name, "", containers...))
					for _, name := range containers {
						pod.Containers = append(pod.Containers, using(name, 1, 1))
					}
					snapshot.Pods = append(snapshot.Pods, pod)
				}
				r.Stored("n1", &snapshot, nil)
				time.Sleep(10 * time.Minute)
			}
			with := heap()
			runtime.KeepAlive(r.Recorder)
			r.Recorder = nil
			each := (with - heap()) / (count * len(containers))
			runtime.KeepAlive(r.known)
			if t.Logf("pods of %d: %d bytes a container", len(containers), each); each < 1000 || each >= 2000 {
				t.Error("want under 2 KB, and at least the buckets")
			}
		})
	}
}
