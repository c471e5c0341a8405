package scrape

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

func TestScrapesFollowReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		readers := notify.NewReaders(time.Second)
		f.store = store.New(store.Config{Resolution: period, MaxAge: IdlePeriod + 2*period})
		f.cfg.Store = f.store
		f.cfg.Readers = readers
		testkit.Run(t, f.Run)
		f.add("a")
		wait(90 * time.Second)
		f.take("a")

		wait(10 * time.Minute)
		if scrapes := f.take("a"); len(scrapes) != 10 {
			t.Errorf("scrapes without readers at %v, want one a minute", scrapes)
		}

		for range 8 { // as an autoscaler reads
			readers.Read(t.Context())
			snapshot := f.store.Snapshot("a")
			usage, ok := snapshot.NodeUsage()
			switch age := time.Since(snapshot.Received); {
			case !ok:
				t.Error("a reader got no usage")
			case age >= period*2/3:
				t.Errorf("a reader got a usage that is %v old, want less than %v", age, period*2/3)
			case usage.Window > IdlePeriod:
				t.Errorf("a reader got a window of %v, want at most %v", usage.Window, IdlePeriod)
			}
			wait(period)
		}

		f.fail("a", v1alpha1.Unreachable)
		wait(IdlePeriod)
		f.take("a")
		wait(IdlePeriod)
		if scrapes := f.take("a"); len(scrapes) != 4 {
			t.Errorf("scrapes of a failing node at %v, want one a period", scrapes)
		}
	})
}
