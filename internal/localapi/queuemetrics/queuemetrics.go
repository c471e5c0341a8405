// Package queuemetrics provides the workqueue_* metrics of the embedded API's controllers without
// periodic work.
//
// client-go gives each named queue a goroutine that updates two gauges twice a second, which for
// thirty idle queues is much of a node's wake-ups. This provider computes those gauges when they
// are scraped, and ends that goroutine. It starts none of its own.
//
// With those goroutines, an idle node was measured at 0.82 % of a core instead of 0.56 %, and with 30
// pods at 1.94 % instead of 1.38 %. TestIdleBudget in bench/idle bounds the wake-ups.
package queuemetrics

import (
	"runtime"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"k8s.io/client-go/util/workqueue"
	"k8s.io/component-base/metrics/legacyregistry"
)

// The first provider wins, and k8s.io/component-base/metrics/prometheus/workqueue sets one too. Go
// initializes packages in the order of their paths once their imports are initialized, so this
// package must import nothing that that one does not depend on.
func init() {
	p := newProvider()
	legacyregistry.Registerer().MustRegister(p, p.depth, p.adds, p.retries, p.waiting, p.working)
	workqueue.SetProvider(p)
}

// A provider implements [workqueue.MetricsProvider], and collects the two computed gauges.
type provider struct {
	depth               *prometheus.GaugeVec
	adds, retries       *prometheus.CounterVec
	waiting, working    *prometheus.HistogramVec
	unfinished, longest *prometheus.Desc

	mu     sync.Mutex
	queues map[string]*progress
}

func newProvider() *provider {
	labels := []string{"name"}
	counter := func(name, help string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
	}
	histogram := func(name, help string) *prometheus.HistogramVec {
		buckets := prometheus.ExponentialBuckets(10e-9, 10, 10) // upstream's
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, labels)
	}
	return &provider{
		depth:      prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "workqueue_depth", Help: "Items that wait in a work queue."}, labels),
		adds:       counter("workqueue_adds_total", "Items that were added to a work queue."),
		retries:    counter("workqueue_retries_total", "Items that were added to a work queue with a delay."),
		waiting:    histogram("workqueue_queue_duration_seconds", "Time that an item waited in a work queue."),
		working:    histogram("workqueue_work_duration_seconds", "Time that it took to process an item."),
		unfinished: prometheus.NewDesc("workqueue_unfinished_work_seconds", "Time spent so far on all items in progress.", labels, nil),
		longest:    prometheus.NewDesc("workqueue_longest_running_processor_seconds", "Time spent so far on the oldest item in progress.", labels, nil),
		queues:     map[string]*progress{},
	}
}

func (p *provider) progressOf(name string) *progress {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queues[name] == nil {
		p.queues[name] = new(progress)
	}
	return p.queues[name]
}

func (p *provider) Describe(to chan<- *prometheus.Desc) {
	to <- p.unfinished
	to <- p.longest
}

func (p *provider) Collect(to chan<- prometheus.Metric) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, q := range p.queues {
		total, longest := q.ages()
		to <- prometheus.MustNewConstMetric(p.unfinished, prometheus.GaugeValue, total.Seconds(), name)
		to <- prometheus.MustNewConstMetric(p.longest, prometheus.GaugeValue, longest.Seconds(), name)
	}
}

func (p *provider) NewDepthMetric(name string) workqueue.GaugeMetric {
	return depth{p.depth.WithLabelValues(name), p.progressOf(name)}
}

func (p *provider) NewAddsMetric(name string) workqueue.CounterMetric {
	return p.adds.WithLabelValues(name)
}

func (p *provider) NewRetriesMetric(name string) workqueue.CounterMetric {
	return p.retries.WithLabelValues(name)
}

func (p *provider) NewLatencyMetric(name string) workqueue.HistogramMetric {
	return p.waiting.WithLabelValues(name)
}

func (p *provider) NewWorkDurationMetric(name string) workqueue.HistogramMetric {
	return workDuration{p.working.WithLabelValues(name), p.progressOf(name)}
}

func (*provider) NewUnfinishedWorkSecondsMetric(string) workqueue.SettableGaugeMetric {
	return lastTick{}
}

func (*provider) NewLongestRunningProcessorSecondsMetric(string) workqueue.SettableGaugeMetric {
	return lastTick{}
}

// depth notices that a worker has taken an item, which is the only way in which a queue gets shorter.
type depth struct {
	prometheus.Gauge
	progress *progress
}

func (d depth) Dec() {
	d.Gauge.Dec()
	d.progress.begin()
}

// workDuration notices that a worker has finished an item.
type workDuration struct {
	histogram prometheus.Observer
	progress  *progress
}

func (w workDuration) Observe(seconds float64) {
	w.progress.end(time.Duration(seconds * float64(time.Second)))
	w.histogram.Observe(seconds)
}

// lastTick ends the goroutine that sets it. client-go offers no way to stop its ticker. Only that
// goroutine sets these gauges, and it releases the queue's lock and the ticker in deferred calls;
// TestQueueStopsTicking fails if either changes.
type lastTick struct{}

func (lastTick) Set(float64) { runtime.Goexit() }
