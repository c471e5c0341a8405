package store

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"
)

func TestActivityRates(t *testing.T) {
	const hour = 3_600_000
	first := ActivityCounters{Time: 2 * hour, Start: hour, Read: 100, Written: 1000, Periods: 50, Throttled: 5}
	for name, test := range map[string]struct {
		next     ActivityCounters
		oldClock int64
		want     string // read, written, throttled share
	}{
		"steady":                 {ActivityCounters{2*hour + 10_000, hour, 200, 3000, 150, 30}, 0, "10 200 0.25"},
		"idle":                   {ActivityCounters{2*hour + 10_000, hour, 100, 1000, 50, 5}, 0, "0 0 0"},
		"no CPU limit":           {ActivityCounters{2*hour + 10_000, hour, 200, 3000, Unknown, Unknown}, 0, "10 200 -1"},
		"a container restarted":  {ActivityCounters{2*hour + 10_000, hour, 200, 3000, 7, 6}, 0, "10 200 -1"},
		"a new pod of that name": {ActivityCounters{2*hour + 10_000, 2*hour + 5000, 500, 5000, 10, 10}, 0, "100 1000 1"},
		"an old pod, first seen": {ActivityCounters{2*hour + 10_000, hour + 1000, 500, 5000, 10, 10}, 0, "-1 -1 -1"},
		"the clock was set":      {ActivityCounters{3 * hour, hour, 200, 3000, 150, 30}, 2 * hour, "-1 -1 -1"},
		"too soon":               {ActivityCounters{2*hour + 500, hour, 200, 3000, 150, 30}, 0, "-1 -1 -1"},
		"not reported":           {ActivityCounters{}, 0, "-1 -1 -1"},
	} {
		var a Activity
		a.advance(first, 0, time.Second)
		a.advance(test.next, test.oldClock, time.Second)
		a.advance(test.next, test.oldClock, time.Second) // a kubelet may repeat its sample
		rates := a.Rates()
		if got := fmt.Sprint(rates.Read, rates.Written, rates.ThrottledShare()); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// The history records a pod only once it has usage. The pod's first rates must then include what it wrote before.
func TestFirstActivityOfAPodIncludesItsStart(t *testing.T) {
	const written = 64 << 20
	for age := range 15 {
		synctest.Test(t, func(t *testing.T) {
			s := newStore("a")
			for at := 0.0; ; at += period.Seconds() {
				usage := sample(at, 1+at, float64(-age))
				r := report(container("app", usage))
				r.Detailed = true
				r.Pods = []PodCounters{{Namespace: "shop", Name: "web", Activity: ActivityCounters{Time: usage.Time, Start: usage.Start, Written: written}}}
				put(s, "a", r)

				pod := s.Snapshot("a").find("shop", "web")
				if _, ok := pod.Total(); ok {
					if got := math.Round(pod.Activity.Rates().Written * pod.Activity.RatesWindow().Seconds()); got != written {
						t.Errorf("first sampled after %d s: got %v bytes, want %d", age, got, written)
					}
					return
				}
				if at > 0 {
					t.Fatalf("first sampled after %d s: two samples gave no usage", age)
				}
				time.Sleep(period)
			}
		})
	}
}

func TestActivityRatesOfSeveralPods(t *testing.T) {
	sum := NoActivityRates()
	for _, pod := range []ActivityRates{{1, 2, 10, 10}, {3, 4, 30, 0}, {5, 6, Unknown, Unknown}, NoActivityRates()} {
		sum = sum.Plus(pod)
	}
	if sum.Read != 9 {
		t.Errorf("read: got %v, want 9", sum.Read)
	}
	if sum.Written != 12 {
		t.Errorf("written: got %v, want 12", sum.Written)
	}
	if sum.ThrottledShare() != 0.25 {
		t.Errorf("throttled share: got %v, want 0.25", sum.ThrottledShare())
	}
}
