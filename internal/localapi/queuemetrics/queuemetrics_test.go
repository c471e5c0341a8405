package queuemetrics

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/workqueue"
)

// countingProvider counts the ticks of its queues.
type countingProvider struct {
	*provider
	ticks atomic.Int32
}

func (c *countingProvider) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return c
}

func (c *countingProvider) Set(value float64) {
	c.ticks.Add(1)
	c.provider.NewUnfinishedWorkSecondsMetric("").Set(value)
}

func newQueue(p workqueue.MetricsProvider) *workqueue.Typed[string] {
	return workqueue.NewTypedWithConfig(workqueue.TypedQueueConfig[string]{Name: "q", MetricsProvider: p})
}

func TestQueueStopsTicking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &countingProvider{provider: newProvider()}
		q := newQueue(p)
		time.Sleep(time.Minute)
		if got := p.ticks.Load(); got != 1 {
			t.Errorf("the queue ticked %d times in a minute, want once", got)
		}
		q.Add("a")
		if item, _ := q.Get(); item != "a" {
			t.Errorf("got %q, want a", item)
		}
		q.Done("a")
		q.ShutDownWithDrain()
		if got := p.ticks.Load(); got != 1 {
			t.Errorf("the gauge was set %d times, want only by the ticker", got)
		}
	})
}

func TestWorkInProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newProvider()
		registry := prometheus.NewPedanticRegistry()
		registry.MustRegister(p, p.depth)
		expect := func(depth, unfinished, longest float64) {
			t.Helper()
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}
			got := map[string]float64{}
			for _, f := range families {
				got[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
			}
			want := map[string]float64{
				"workqueue_depth":                             depth,
				"workqueue_unfinished_work_seconds":           unfinished,
				"workqueue_longest_running_processor_seconds": longest,
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("metrics (-want +got):\n%s", diff)
			}
		}

		q := newQueue(p)
		defer q.ShutDown()
		for _, item := range []string{"a", "b", "c", "d"} {
			q.Add(item)
		}
		expect(4, 0, 0)
		for range 3 {
			q.Get()
			time.Sleep(10 * time.Second)
		}
		expect(1, 30+20+10, 30)
		q.Done("b")
		expect(1, 30+10, 30)
		q.Done("a")
		expect(1, 10, 10)
		q.Done("c")
		expect(1, 0, 0)
	})
}
