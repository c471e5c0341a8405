package store

import (
	"cmp"
	"time"
)

const (
	// clockTolerance is how far a node's clock may drift from the server's between two responses
	// before it counts as stepped. The HTTP Date header has whole seconds.
	clockTolerance = 3 * time.Second
	// cacheTolerance is how far the interval between two samples may differ from that between their
	// scrapes. cAdvisor samples every 10 to 20 s, independently of requests.
	cacheTolerance = 20 * time.Second
	// longestFirstWindow is the greatest age at which a newly seen container is served by its mean
	// since start. An older one is not new; the kubelet omitted it from a response.
	longestFirstWindow = 10 * time.Minute
	// longestSampling is the longest time for which a healthy kubelet returns the same sample.
	longestSampling = 5 * time.Minute
	// overshoot is the factor by which a value may exceed the capacity and still count as imprecise
	// rather than invalid.
	overshoot = 1.25
	// leap is the factor at which a suspect counter is considered to have jumped.
	leap = 2

	// The assumed capacity of a node that reports none.
	largestCPU    = 4096e9
	largestMemory = 1 << 50
)

// A Series is the usage of a node or container, plus the counter from which the next usage is
// computed. Readers need only Usage and Detail; the rest is exported for replicas to exchange. Ages are by the
// server's clock, at Snapshot.Received.
type Series struct {
	Usage
	Detail   // as of Snapshot.Detailed
	UsageAge time.Duration

	Start   int64   // see Sample
	Base    Counter // where the next window begins; zero before the first sample
	BaseAge time.Duration
	// BeforeReset is the counter's value before it dropped. It is cleared once the counter
	// recovers.
	BeforeReset *Counter
	Gap         Gap
}

// A Gap is the reason that the last sample of a Series yielded no usage.
type Gap uint8

const (
	gapNoSample Gap = iota
	gapNone
	gapFirstSample
	gapNoProgress
	gapReset
	gapClock
	gapImplausible
)

func (g Gap) String() string {
	switch g {
	case gapNone:
		return "it has a usage"
	case gapFirstSample:
		return "it was sampled once, and a rate takes two samples"
	case gapNoProgress:
		return "the kubelet keeps returning the same sample"
	case gapReset:
		return "its CPU counter went backwards"
	case gapClock:
		return "the node's clock was set"
	case gapImplausible:
		return "the kubelet reports more than the node's capacity"
	default:
		return "the kubelet reports no CPU time or no memory for it"
	}
}

// A step holds the parameters that all samples of one report share.
type step struct {
	now       time.Time
	capacity  Capacity
	minWindow time.Duration
	maxAge    time.Duration
	detailAge time.Duration // how long details are carried from one snapshot to the next

	first    bool          // there is no earlier report
	elapsed  time.Duration // since the previous report, by the server's clock
	latency  time.Duration // the larger of this report's and the previous one's
	clockSet time.Time     // see Snapshot
}

// clockSetWithin reports whether the node's clock was seen to jump in the last d.
func (st *step) clockSetWithin(d time.Duration) bool {
	return !st.clockSet.IsZero() && st.now.Sub(st.clockSet) < d
}

// trusts reports whether a window measured by the node's clock is consistent with ago, the time
// since the base sample arrived.
func (st *step) trusts(window, ago time.Duration) bool {
	tolerance := cacheTolerance
	if st.clockSetWithin(ago + cacheTolerance) { // that sample may have been cached before the jump
		tolerance = clockTolerance
	}
	return window > 0 && !st.clockSetWithin(ago) && (window-ago).Abs() <= tolerance+st.latency
}

// isNew reports whether a container is young enough for its mean since start to be current.
func (st *step) isNew(age time.Duration) bool {
	return age <= st.maxAge || !st.first && age <= longestFirstWindow
}

// advance applies one sample to s. If the sample yields no reliable usage, the last usage is
// retained until it expires.
func (st *step) advance(s *Series, sample Sample) {
	s.UsageAge += st.elapsed
	s.BaseAge += st.elapsed
	if s.UsageAge > st.maxAge {
		s.Usage = Usage{}
	}
	if sample.CPU <= 0 || sample.Memory <= 0 {
		s.Gap = gapNoSample
		return
	}
	used, window, gap := st.pair(s, sample)
	if gap == gapNone {
		var usage Usage
		if usage, gap = st.usage(sample, used, window); gap == gapNone {
			s.Usage, s.UsageAge = usage, 0
		}
	}
	s.Gap = gap
	if gap == gapNoProgress {
		return
	}
	switch {
	case gap == gapReset && s.BeforeReset == nil:
		s.BeforeReset = new(s.Base)
	case s.BeforeReset != nil && (sample.CPU >= s.BeforeReset.CPU || s.restarted(sample)):
		s.BeforeReset = nil
	}
	s.Start, s.Base, s.BaseAge = cmp.Or(sample.Start, s.Start), sample.Counter, 0
}

// pair returns the window that ends at a sample, and the core-nanoseconds used in it.
func (st *step) pair(s *Series, sample Sample) (used int64, window time.Duration, gap Gap) {
	if s.Base.CPU == 0 || s.restarted(sample) {
		// The counter was zero at the start.
		age := between(sample.Start, sample.Time)
		if sample.Start == 0 || age < st.minWindow || !st.isNew(age) || st.clockSetWithin(age+cacheTolerance) {
			return 0, 0, gapFirstSample
		}
		return sample.CPU, age, gapNone
	}

	used, window = sample.CPU-s.Base.CPU, between(s.Base.Time, sample.Time)
	switch {
	case sample.Counter == s.Base:
		return 0, 0, gapNoProgress
	case sample.Start != 0 && sample.Start < s.Start: // the counter of an earlier instance
		return 0, 0, gapReset
	case used < 0 && window <= 0 && s.BaseAge <= st.maxAge: // delivered out of order
		return 0, 0, gapNoProgress
	case used < 0:
		return 0, 0, gapReset
	case !st.trusts(window, s.BaseAge):
		// The server's clock measures when samples arrived, not when they were taken. Fall back to
		// it only after retaining the last usage once.
		if s.Gap != gapClock && s.Window > 0 || s.returned(sample) {
			return 0, 0, gapClock
		}
		window = s.BaseAge.Truncate(time.Millisecond)
	case s.returned(sample):
		// The base was a stray reading, so the increase from it is not usage.
		used, window = sample.CPU-s.BeforeReset.CPU, between(s.BeforeReset.Time, sample.Time)
		if window < st.minWindow {
			return 0, 0, gapClock
		}
	}
	if window < st.minWindow {
		return 0, 0, gapNoProgress
	}
	return used, window, gapNone
}

// restarted reports whether a sample belongs to a later instance of the container.
func (s *Series) restarted(sample Sample) bool {
	if s.Start == 0 || sample.Start <= s.Start {
		return false
	}
	if sample.CPU < s.Base.CPU {
		return true
	}
	// A start time can move without a restart, because cAdvisor derives it from cgroup file times.
	// A counter that has grown by far less than its previous total indicates no restart.
	return sample.Start >= s.Base.Time && sample.CPU-s.Base.CPU > s.Base.CPU/leap
}

// returned reports whether a counter that dropped has jumped back, rather than grown back.
func (s *Series) returned(sample Sample) bool {
	if s.BeforeReset == nil || sample.CPU < s.BeforeReset.CPU {
		return false
	}
	return float64(sample.CPU-s.Base.CPU) > leap*float64(s.CPU)*s.BaseAge.Seconds()
}

// usage computes a rate and validates it against the node's capacity and the server's clock.
func (st *step) usage(sample Sample, used int64, window time.Duration) (Usage, Gap) {
	maxCPU, maxMemory := cmp.Or(st.capacity.CPU, largestCPU), cmp.Or(st.capacity.Memory, largestMemory)
	rate := float64(used) / window.Seconds()
	if rate > overshoot*float64(maxCPU) || float64(sample.Memory) > overshoot*float64(maxMemory) {
		return Usage{}, gapImplausible
	}
	u := Usage{CPU: min(int64(rate), maxCPU), Memory: min(sample.Memory, maxMemory), Swap: sample.Swap, UnixMilli: sample.Time, Window: window}
	if u.Swap > largestMemory {
		u.Swap = Unknown
	}
	if age := between(u.UnixMilli, st.now.UnixMilli()); age < 0 || age > max(st.maxAge, cacheTolerance) {
		u.UnixMilli = st.now.UnixMilli()
	}
	return u, gapNone
}

// between returns the time between two Unix milliseconds. It saturates instead of overflowing.
func between(from, to int64) time.Duration {
	const limit = 1 << 43 // the year 2248
	return time.Duration(min(max(to, 0), limit)-min(max(from, 0), limit)) * time.Millisecond
}
