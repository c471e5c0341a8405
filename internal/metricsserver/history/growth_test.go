package history

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

const (
	mi = 1 << 20
	gi = 1 << 30
)

// TestForecastOfShapes follows each shape for three hours, on a disk of 200 GiB, and checks the forecast
// at every reading after the first hour.
func TestForecastOfShapes(t *testing.T) {
	const size = 200 * gi
	always := func(int64) bool { return true }
	for name, tc := range map[string]struct {
		used func(second int64) int64
		// rate is the true growth, or 0 for none. It is required whenever applies says so.
		rate    float64
		applies func(second int64) bool
	}{
		"steady growth":                      {func(s int64) int64 { return s * mi }, mi, always},
		"batches":                            {func(s int64) int64 { return s / 120 * 120 * mi }, mi, always},
		"a step":                             {func(s int64) int64 { return min(s/5000, 1) * 100 * gi }, 0, always},
		"a step in steady growth":            {func(s int64) int64 { return s*mi + min(s/5000, 1)*100*gi }, mi, always},
		"a deletion":                         {func(s int64) int64 { return (1 - min(s/5000, 1)) * 100 * gi }, 0, always},
		"a short sawtooth":                   {func(s int64) int64 { return s % 420 * 100 * mi }, 0, always},
		"a long sawtooth":                    {func(s int64) int64 { return s % 1500 * 50 * mi }, 0, always},
		"a nightly backup of eight minutes":  {func(s int64) int64 { return min(max(s-5000, 0), 480) * 100 * mi }, 0, func(s int64) bool { return s < 5420 || s > 5840 }},
		"a backup of half an hour, after it": {func(s int64) int64 { return min(max(s-5000, 0), 1800) * 50 * mi }, 0, func(s int64) bool { return s > 7160 }},
	} {
		t.Run(name, func(t *testing.T) {
			var f filesystem
			start := time.Unix(1_800_000_000, 0)
			for second := int64(0); second < 3*3600; second += 30 {
				now, used := start.Add(time.Duration(second)*time.Second), tc.used(second)
				f.add(now, &store.Filesystem{UsedBytes: used, AvailableBytes: size - used})
				if second < 3600 || !tc.applies(second) {
					continue
				}
				left := f.growth(Query{Now: now, Window: 15 * time.Minute}).TimeUntilFull
				if tc.rate == 0 && left != nil {
					t.Fatalf("at %d s: full in %v, want no forecast", second, left)
				}
				switch want := float64(size-used) / tc.rate; {
				case tc.rate <= 0:
				case left == nil:
					t.Fatalf("at %d s: no forecast, want about %.0f s", second, want)
				case left.Seconds() < want*0.7 || left.Seconds() > want*1.6:
					t.Fatalf("at %d s: full in %v, want about %.0f s", second, left, want)
				}
			}
		})
	}
}

func TestOneFilesystemHasOneForecast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig()
		r.known.Put(partial("db", "1"))
		for second := int64(0); second <= 900; second += 30 {
			directory := func(claim string, inodes, used, available, capacity int64) store.Volume {
				return store.Volume{Claim: claim, Timestamp: time.Now(), Filesystem: store.Filesystem{
					UsedBytes: used, AvailableBytes: available, CapacityBytes: capacity, Inodes: inodes, InodesUsed: 1, InodesFree: inodes / 2,
				}}
			}
			onNode, inPool := 10*gi-second*mi, 2*gi-second*mi
			r.Stored("n1", nil, &store.Disk{
				Received: time.Now(),
				Node:     store.Filesystem{UsedBytes: 100*gi - onNode, AvailableBytes: onNode, CapacityBytes: 100 * gi, Inodes: 9000, InodesUsed: 4500, InodesFree: 4500},
				Pods: []store.PodDisk{{Namespace: "ns", Name: "db", Volumes: []store.Volume{
					directory("on-node", 9000, mi, onNode+60*mi, 100*gi), // measured a minute earlier
					directory("own-size", 9000, second*mi, gi-second*mi, gi),
					directory("pool-a", 1000, second*mi, inPool, 20*gi),
					directory("pool-b", 1000, mi, inPool+30*mi, 20*gi),
				}}},
			})
			time.Sleep(30 * time.Second)
		}
		q := Query{Now: time.Now(), Window: 15 * time.Minute}
		for claim, want := range map[string]time.Duration{
			"on-node": r.NodeGrowth("n1", q).TimeUntilFull.Duration, "own-size": 124 * time.Second, "pool-a": 1148 * time.Second, "pool-b": 1148 * time.Second,
		} {
			if got := r.VolumeGrowth("ns", claim, q).TimeUntilFull; got == nil || got.Duration != want {
				t.Errorf("%s is full in %v, want %v", claim, got, want)
			}
		}
	})
}

func TestNoForecastFromTheFirstMinutes(t *testing.T) {
	var f filesystem
	start := time.Unix(1_800_000_000, 0)
	for second := int64(0); second <= 900; second += 60 {
		now := start.Add(time.Duration(second) * time.Second)
		f.add(now, &store.Filesystem{UsedBytes: second * mi, AvailableBytes: 10*gi - second*mi})
		g := f.growth(Query{Now: now, Window: 15 * time.Minute})
		if hasForecast := g != nil && g.TimeUntilFull != nil; hasForecast != (second >= 600) {
			t.Errorf("after %d s: got %+v", second, g)
		}
	}
}

func TestRarelyWalkedVolume(t *testing.T) {
	var f filesystem
	start := time.Unix(1_800_000_000, 0)
	for second := int64(0); second <= 3300; second += 60 {
		now := start.Add(time.Duration(second) * time.Second)
		usage := store.Filesystem{UsedBytes: gi, AvailableBytes: (4000 - second) * mi}
		f.addVolume(&store.Volume{Timestamp: now.Truncate(30 * time.Minute), Filesystem: usage}, now.Add(20*time.Second))
	}

	q := Query{Now: start.Add(3320 * time.Second), Window: 50 * time.Minute, Buckets: true}
	for minute, mean := range f.used.read(q).Means {
		if mean == nil {
			t.Errorf("the history lacks minute %d", minute)
		}
	}
	q.Window = 15 * time.Minute
	switch g := f.growth(q); {
	case g == nil:
		t.Error("got no growth")
	case g.TimeUntilFull == nil:
		t.Errorf("the growth %+v has no forecast", g)
	case g.TimeUntilFull.Duration != 700*time.Second:
		t.Errorf("time until full: got %v, want %v", g.TimeUntilFull.Duration, 700*time.Second)
	}
}
