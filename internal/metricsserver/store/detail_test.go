package store

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// detailed returns a report at a time in seconds, in which the pod has received rx bytes.
func detailed(at float64, rx int64) *Report {
	s := sample(at, 100+at, -50)
	s.Detail = Detail{RSS: 1 << 19, Pressure: Pressure{IO: Stall{Some: 250, Known: true}}}
	r := report(container("app", s))
	r.Detailed, r.Node = true, s
	r.Traffic = Traffic{Time: s.Time, Rx: 2 * rx}
	r.Pods = []PodCounters{
		{Namespace: "shop", Name: "gone", Traffic: Traffic{Time: s.Time}},
		{Namespace: "shop", Name: "web", Traffic: Traffic{Time: s.Time, Start: s.Start, Rx: rx, Tx: rx / 10}},
	}
	return r
}

func TestNetworkRates(t *testing.T) {
	for name, test := range map[string]struct {
		change func(*Traffic)
		want   string
	}{
		"steady":            {func(*Traffic) {}, "100 10 15s"},
		"counter reset":     {func(t *Traffic) { t.Rx = 1 }, "0 0 0s"},
		"pod was recreated": {func(t *Traffic) { t.Start += 60_000 }, "0 0 0s"},
		"not reported":      {func(t *Traffic) { *t = Traffic{} }, "0 0 0s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newStore("a")
				put(s, "a", detailed(0, 1000))
				time.Sleep(period)
				r := detailed(15, 2500)
				test.change(&r.Pods[1].Traffic)
				put(s, "a", r)
				n := s.Snapshot("a").Pod("shop", "web").Network
				if got := fmt.Sprint(n.RxRate, n.TxRate, n.Window); got != test.want {
					t.Errorf("got %q, want %q", got, test.want)
				}
				if got := s.Snapshot("a").Network.RxRate; got != 200 {
					t.Errorf("the node receives %v bytes a second, want 200", got)
				}
			})
		})
	}
}

func TestNewDetailsLeaveEarlierSnapshotsUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newStore("a")
		put(s, "a", detailed(0, 1000))
		earlier := s.Snapshot("a")
		want := *earlier.find("shop", "web").Network

		time.Sleep(period)
		s.WithDetails(earlier, detailed(15, 2000))
		put(s, "a", detailed(15, 2500))
		if got := *earlier.find("shop", "web").Network; got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestDetailsOfASummaryAreCarriedUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, began := newStore("a"), time.Now()
		scrape := func() Detail {
			at := time.Since(began).Seconds()
			put(s, "a", report(container("app", sample(at, 100+at, -40))))
			return s.Snapshot("a").Pod("shop", "web").Containers[0].Detail
		}
		scrape()
		plain, summary := s.Snapshot("a"), detailed(0, 1000)
		s.Put(Record{Status: v1alpha1.ScrapeStatus{Name: "a"}, Snapshot: s.WithDetails(plain, summary)})
		if got := plain.Pods[0].Containers[0].Detail; got != (Detail{}) {
			t.Errorf("a stored snapshot was changed: %+v", got)
		}
		time.Sleep(period)
		if got := scrape(); got != summary.Node.Detail {
			t.Errorf("after the next scrape: %+v", got)
		}
		for time.Since(began) < time.Hour {
			time.Sleep(period)
			scrape()
		}
		if got := scrape(); got != (Detail{}) || !s.Snapshot("a").Detailed.IsZero() {
			t.Errorf("after an hour: %+v", got)
		}
	})
}

type trace []string

func (tr *trace) Stored(node string, snapshot *Snapshot, disk *Disk) {
	*tr = append(*tr, fmt.Sprintf("%s snapshot=%t disk=%t", node, snapshot != nil, disk != nil))
}

func (tr *trace) Removed(node string) { *tr = append(*tr, node+" removed") }

func TestObserver(t *testing.T) {
	var got trace
	s, status := New(Config{Resolution: time.Hour, Observer: &got}), v1alpha1.ScrapeStatus{Name: "a"}
	put(s, "a", report()) // not added yet
	s.Add(target("a"))
	put(s, "a", report())
	s.Put(Record{Status: status}) // a failed scrape
	s.Put(Record{Status: status, Disk: &Disk{Received: time.Now()}})
	s.Remove("a")
	if diff := cmp.Diff(got, trace{"a snapshot=true disk=false", "a snapshot=false disk=true", "a removed"}); diff != "" {
		t.Errorf("(-got +want):\n%s", diff)
	}
}
