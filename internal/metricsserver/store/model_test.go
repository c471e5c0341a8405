package store

import (
	"fmt"
	"math"
	"math/rand/v2"
	"sort"
	"testing"
	"time"

	"github.com/holdfast-dev/holdfast/test/harness/testkit"
)

// A model is a node with one container whose true usage is known. Times are durations since epoch.
type model struct {
	epoch           time.Time
	sampling, phase time.Duration
	skew            time.Duration
	steps           []clockStep
	starts          []time.Duration // of the container's instances, ascending
	cores           []float64       // the load in each loadPeriod
}

type clockStep struct{ at, by time.Duration }

const (
	loadPeriod = 40 * time.Second
	// The server scrapes from modelBegin to modelEnd.
	modelBegin, modelEnd = time.Hour, 2 * time.Hour
)

// logUniform returns a duration between low and high, in whole milliseconds.
func logUniform(random *rand.Rand, low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), random.Float64())).Round(time.Millisecond)
}

func newModel(random *rand.Rand, period time.Duration, restarts, steps bool) *model {
	m := &model{epoch: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), sampling: logUniform(random, time.Second, longestSampling), starts: []time.Duration{0}}
	m.phase = logUniform(random, time.Millisecond, m.sampling)
	signed := func(d time.Duration) time.Duration { return d * time.Duration(2*random.IntN(2)-1) }
	if random.IntN(4) == 0 {
		m.skew = signed(logUniform(random, time.Millisecond, time.Hour))
	}
	steady := random.IntN(2) == 0
	for range modelEnd/loadPeriod + 1 {
		if m.cores = append(m.cores, 1); !steady {
			m.cores[len(m.cores)-1] = 0.01 + 4*random.Float64()
		}
	}
	life := [...]time.Duration{period, m.sampling, logUniform(random, time.Second, 30*time.Minute)}[random.IntN(3)]
	for at := modelBegin / 2; restarts && at < modelEnd; at += logUniform(random, life*9/10, life*11/10) {
		m.starts = append(m.starts, at)
	}
	// Steps that a Date header cannot show are left out: tiny ones, those before the first scrape,
	// and those that cancel between two.
	for at := modelBegin + logUniform(random, time.Second, 10*time.Minute); steps && at < modelEnd; at += 15*time.Minute + logUniform(random, time.Second, time.Hour) {
		m.steps = append(m.steps, clockStep{at, signed(logUniform(random, 3*time.Second, 24*time.Hour))})
	}
	return m
}

func (m *model) clock(at time.Duration) time.Time {
	clock := m.epoch.Add(at + m.skew)
	for _, step := range m.steps {
		if at >= step.at {
			clock = clock.Add(step.by)
		}
	}
	return clock
}

// used returns the true core-nanoseconds between two times.
func (m *model) used(from, to time.Duration) (sum float64) {
	for from < to {
		end := min(to, from.Truncate(loadPeriod)+loadPeriod)
		sum, from = sum+m.cores[from/loadPeriod]*float64(end-from), end
	}
	return sum
}

// report returns the kubelet's response. The memory in it is the true time of the sample, which
// identifies the sample that a usage ends with.
func (m *model) report(at time.Duration) *Report {
	sampled := (at - m.phase).Truncate(m.sampling) + m.phase
	start := m.starts[sort.Search(len(m.starts), func(i int) bool { return m.starts[i] > sampled })-1]
	r := report(container("app", Sample{
		Counter: Counter{m.clock(sampled).UnixMilli(), int64(m.used(start, sampled))},
		Start:   m.clock(start).UnixMilli(), Memory: sampled.Milliseconds(),
	}))
	r.Clock = m.clock(at).Truncate(time.Second)
	return r
}

// check compares a usage with the truth over its stated window.
func (m *model) check(u Usage) error {
	end := time.Duration(u.Memory) * time.Millisecond
	if off := time.UnixMilli(u.UnixMilli).Sub(m.epoch.Add(end)); off.Abs() > 2*clockTolerance {
		return fmt.Errorf("the timestamp is off by %s", off)
	}
	if u.Window > end {
		return fmt.Errorf("the window of %s precedes the node", u.Window)
	}
	if want := m.used(end-u.Window, end) / u.Window.Seconds(); math.Abs(float64(u.CPU)/want-1) > 0.02 {
		return fmt.Errorf("%d nanocores in the %s up to %s, want %.0f", u.CPU, u.Window, end, want)
	}
	return nil
}

// TestModel checks that every served rate is true, whatever the kubelet's sampling period and
// phase, the restarts, clock steps and lost scrapes, and that usage is served whenever it can be.
func TestModel(t *testing.T) {
	seed, runs := testkit.Seed(t), uint64(400)
	if testkit.Soak {
		runs *= 100
	}
	for run := range runs {
		random := rand.New(rand.NewPCG(seed, run))
		period := [...]time.Duration{10 * time.Second, 15 * time.Second, time.Minute}[random.IntN(3)]
		restarts, steps, loss := random.IntN(2) == 0, random.IntN(2) == 0, random.IntN(2)*random.IntN(40)
		m, l := newModel(random, period, restarts, steps), limits{capacity: Capacity{CPU: 8e9}, resolution: period, minWindow: 2 * time.Second, maxAge: 3 * period}
		var (
			s              *Snapshot
			served, wanted int
		)
		for at := modelBegin; at < modelEnd; at += period {
			if s != nil && random.IntN(100) < loss {
				continue
			}
			r, latency := m.report(at), logUniform(random, time.Millisecond, 400*time.Millisecond)
			r.Requested = m.epoch.Add(at - latency/2)
			s = next(s, r, r.Requested.Add(latency), l)
			pod, settled := s.Pod("shop", "web"), at > modelBegin+m.sampling+period
			var err error
			if pod != nil {
				served++
				err = m.check(pod.Containers[0].Usage)
			} else if settled && !restarts && !steps && loss == 0 {
				err = fmt.Errorf("no usage: %s", s.Pods[0].Pending[0].Gap)
			}
			if err != nil {
				t.Fatalf("run %d at %s: %v\nscraped every %s, sampled every %s, steps %v, %d restarts", run, at, err, period, m.sampling, m.steps, len(m.starts)-1)
			}
			wanted++
		}
		if !restarts && served < wanted/3 {
			t.Fatalf("run %d: usage in %d of %d scrapes; sampled every %s, steps %v", run, served, wanted, m.sampling, m.steps)
		}
	}
}

// A kubelet that samples once a minute is first scraped 12 s before its next sample.
func TestSlowKubelet(t *testing.T) {
	m := &model{epoch: time.Now(), sampling: time.Minute, starts: []time.Duration{0}, cores: []float64{1, 1, 1, 1, 1, 1, 1, 1, 1, 1}}
	var s *Snapshot
	for i, at := 0, 108*time.Second; at < 6*time.Minute; i, at = i+1, at+period {
		s = next(s, m.report(at), m.epoch.Add(at), limits{minWindow: 2 * time.Second, maxAge: 3 * period})
		switch pod := s.Pod("shop", "web"); {
		case i == 0:
		case pod == nil:
			t.Errorf("at %s: the pod has no usage: %+v", at, s.Pods)
		case pod.Containers[0].CPU != 1e9:
			t.Errorf("at %s: got %v nanocores, want one core", at, pod.Containers[0].CPU)
		case pod.Containers[0].Window != time.Minute:
			t.Errorf("at %s: got a window of %v, want a minute", at, pod.Containers[0].Window)
		}
	}
}
