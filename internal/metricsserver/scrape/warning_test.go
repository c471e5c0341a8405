package scrape

import (
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
)

func TestNodeWithoutContainers(t *testing.T) {
	scenario(t, func(_ *testing.T, f *fixture) {
		f.add("idle", "blind")
		wait(time.Hour)
		f.wantOutput("with a problem", "event blind Warning NoContainers the kubelet reports no containers, although pods are running")
		f.exposes(`node="blind",reason="NoContainers",state="OK"`, `node="idle",reason="",state="OK"`)
	})
}

func TestNodeWithoutSeries(t *testing.T) {
	scenario(t, func(_ *testing.T, f *fixture) {
		f.add("virtual", "mute")
		wait(time.Hour)
		f.wantOutput("cannot be scraped", "event mute Warning FailedToScrape EmptyBody")
		f.exposes(`node="mute",reason="EmptyBody",state="Failing"`, `node="virtual",reason="",state="OK"`)
	})
}

func TestWarningsAreRateLimited(t *testing.T) {
	scenario(t, func(_ *testing.T, f *fixture) {
		f.add("flapping")
		wait(2*nodeWarningPeriod - time.Minute)
		f.wantOutput("with a problem", "NoContainers", "with a problem", "NoContainers")
	})
}

func TestNodeAboveItsCapacityIsServed(t *testing.T) {
	scenario(t, func(t *testing.T, f *fixture) {
		f.Set(store.Target{Name: "a", Ready: true, Capacity: store.Capacity{CPU: 5e8}})
		wait(3 * period)
		if u, _ := f.store.Snapshot("a").NodeUsage(); u.CPU != 1e9 || f.store.Snapshot("a").Pod("", "") == nil {
			t.Errorf("%+v", f.store.Snapshot("a"))
		}
		f.wantOutput("with a problem", "event a Warning OverCapacity the node uses 1000m of CPU and 0Mi of memory, but its capacity is 500m")
		f.exposes(`reason="OverCapacity",state="OK"`)
	})
}
