package scrape

import (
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
			wait(time.Hour)
			if calls := f.take("disk a"); len(calls) > 0 {
				t.Errorf("without demand, requested at %v", calls)
			}
			began := time.Now()
			f.AwaitStorage(t.Context(), store.AllNodes)
			if waited := time.Since(began); waited > time.Second || f.diskAge("a") > waited {
				t.Errorf("the first reader waited %s for storage that is %s old", waited, f.diskAge("a"))
			}
		}
		idle()
		for range 10 {
			if age, rss := f.diskAge("a"), f.store.Snapshot("a").Node.RSS; age > time.Minute+period/2 || rss != 9 {
				t.Errorf("with demand, the storage is %s old, and the RSS %d", age, rss)
			}
			wait(time.Minute)
		}
		wait(store.DemandPeriod)
		idle()
	})
}

func TestVolumeReaderNeedsOnlyNodesWithClaims(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		read := func(scope store.Scope, node string) {
			t.Helper()
			began := time.Now()
			f.AwaitStorage(t.Context(), scope)
			if waited, age := time.Since(began), f.diskAge(node); waited > time.Second || age > time.Minute+period/2 {
				t.Errorf("the reader waited %s for storage of %s that is %s old", waited, node, age)
			}
		}
		readVolumes := func(d time.Duration) {
			t.Helper()
			for range d / time.Minute {
				read(store.NodesWithClaims, "a")
				wait(time.Minute)
			}
		}
		omitsStateless := func() {
			t.Helper()
			f.take("disk stateless")
			readVolumes(5 * time.Minute)
			if calls := f.take("disk stateless"); len(calls) > 0 {
				t.Errorf("the Summary of a node without claims was requested at %v", calls)
			}
		}
		f.add("a")
		f.add("stateless")
		wait(time.Minute)
		omitsStateless()

		// The first reader of all nodes waits for the rest. The volume reader does not prolong that demand.
		read(store.AllNodes, "stateless")
		readVolumes(store.DemandPeriod)
		omitsStateless()

		f.claimed.Store(true)
		wait(period)
		read(store.NodesWithClaims, "stateless")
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

func TestFailedSummaryDelaysNoReader(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.fail("disk a", v1alpha1.Forbidden)
		f.add("a")
		wait(time.Minute)
		began := time.Now()
		f.AwaitStorage(t.Context(), store.AllNodes)
		if waited := time.Since(began); waited > time.Second || f.status("a").DiskFailure == nil {
			t.Errorf("after %s: %+v", waited, f.status("a"))
		}

		wait(store.DemandPeriod + period)
		f.fail("disk a", "")
		f.AwaitStorage(t.Context(), store.AllNodes)
		if f.store.Disk("a") == nil {
			t.Error("the permission was granted, and the next reader finds no storage")
		}
	})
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
