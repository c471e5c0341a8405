package scrape

import (
	"slices"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// diskAge is like the age of Store.Disk, but creates no demand.
func (f *fixture) diskAge(node string) time.Duration {
	f.t.Helper()
	r, _ := f.store.Record(node)
	if r.Disk == nil {
		f.t.Fatalf("no storage of %s after %s", node, time.Since(f.began))
	}
	return time.Since(r.Disk.Received)
}

func TestSummariesFollowDemand(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("a")
		wait(time.Minute)
		idle := func() {
			t.Helper()
			f.take("disk a")
			for range 3 * store.IdleSummaryPeriod / period {
				wait(period)
				f.diskAge("a") // the first reader finds something
			}
			if calls := f.take("disk a"); len(calls) != 3 {
				t.Errorf("without demand, requested at %v", calls)
			}
		}
		idle()
		f.store.Disk("a")
		wait(period)
		for range 10 {
			if age, rss := f.diskAge("a"), f.store.Snapshot("a").Node.RSS; age > time.Minute || rss != 9 {
				t.Errorf("with demand, the storage is %s old, and the RSS %d", age, rss)
			}
			wait(time.Minute)
		}
		wait(store.IdleSummaryPeriod)
		idle()
	})
}

func TestStorageExpiresSoonIfSummariesFail(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.cfg.AlwaysDemand = true
		f.add("a")
		wait(time.Minute)
		f.fail("disk a", v1alpha1.KubeletError)
		if wait(3*time.Minute + period); f.store.Disk("a") != nil {
			t.Error("storage is served after three of its periods")
		}
	})
}

func TestIdleSummariesAreSpread(t *testing.T) {
	now, perMinute := time.Now(), make([]int, store.IdleSummaryPeriod/time.Minute)
	for _, name := range names(2000) {
		perMinute[idleSummary(name, now).Sub(now)/time.Minute]++
	}
	if slices.Min(perMinute) < 50 || slices.Max(perMinute) > 150 {
		t.Errorf("Summaries in each minute: %v, want about 100", perMinute)
	}
}

func TestCompactReportsNeedNoSummary(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.add("compact")
		for range 60 {
			if wait(time.Minute); f.diskAge("compact") > time.Minute {
				t.Errorf("the storage is %s old", f.diskAge("compact"))
			}
		}
		if calls := f.take("disk compact"); len(calls) > 0 {
			t.Errorf("Summaries were requested at %v", calls)
		}
	})
}
