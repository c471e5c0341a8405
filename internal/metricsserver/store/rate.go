package store

import (
	"cmp"
	"time"
)

const (
	// clockTolerance is how far a node's clock may move against ours between two answers
	// before it counts as having been set. HTTP gives the time in whole seconds.
	clockTolerance = 3 * time.Second
	// cacheTolerance is how far the time between two samples may differ from the time
	// between their scrapes: cAdvisor samples every 10 to 20 s, whoever asks.
	cacheTolerance = 20 * time.Second
	// longestFirstWindow limits the mean since its start by which a container is served when it
	// first shows up. An older one is not new: the kubelet had left it out of an answer.
	longestFirstWindow = 10 * time.Minute
	// overshoot is how far above the capacity a figure may be and still be imprecise
	// rather than wrong.
	overshoot = 1.25
	// leap is the factor from which a counter that is under suspicion counts as having jumped.
	leap = 2

	// The capacity of a node that states none.
	largestCPU    = 4096e9
	largestMemory = 1 << 50
)

// A Series is the usage of a node or a container, and the counter that the next usage is
// computed from. Readers need only the Usage; the rest is exported for replicas to exchange.
// Ages are by our clock, at Snapshot.Received.
type Series struct {
	Usage
	UsageAge time.Duration

	Start   int64   // see Sample
	Base    Counter // where the next window begins; zero before the first sample
	BaseAge time.Duration
	// BeforeReset is where the counter stood before it fell, until it is there again.
	BeforeReset *Counter
	Gap         Gap
}

// A Gap is why the last sample of a Series gave no usage.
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

// A step is what all the samples of one report have in common.
type step struct {
	now       time.Time
	capacity  Capacity
	minWindow time.Duration
	maxAge    time.Duration

	first    bool          // there is no earlier report
	elapsed  time.Duration // since the earlier report, by our clock
	latency  time.Duration // of this report or the earlier, whichever took longer
	clockSet time.Time     // see Snapshot
}

// clockSetWithin reports whether the node's clock was seen to jump in the last d.
func (st *step) clockSetWithin(d time.Duration) bool {
	return !st.clockSet.IsZero() && st.now.Sub(st.clockSet) < d
}

// trusts reports whether a window by the node's clock can be the time since a sample that we
// got so long ago.
func (st *step) trusts(window, ago time.Duration) bool {
	tolerance := cacheTolerance
	if st.clockSetWithin(ago + cacheTolerance) { // that sample may have been cached before the jump
		tolerance = clockTolerance
	}
	return window > 0 && !st.clockSetWithin(ago) && (window-ago).Abs() <= tolerance+st.latency
}

// isNew reports whether a container's mean since its start says something about the present.
func (st *step) isNew(age time.Duration) bool {
	return age <= st.maxAge || !st.first && age <= longestFirstWindow
}

// advance takes s one sample further. If the sample gives no usage that can be trusted,
// the last one stays until it is too old.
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

// pair finds the window that a sample ends, and the core-nanoseconds used in it.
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
		// Our clock knows when samples arrived, not when they were taken. It is the
		// second choice, after holding the last usage once.
		if s.Gap != gapClock && s.Window > 0 || s.returned(sample) {
			return 0, 0, gapClock
		}
		window = s.BaseAge.Truncate(time.Millisecond)
	case s.returned(sample):
		// The base was a stray reading, and the climb from it is not usage.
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

// restarted reports whether a sample is of a later instance of the container.
func (s *Series) restarted(sample Sample) bool {
	if s.Start == 0 || sample.Start <= s.Start {
		return false
	}
	if sample.CPU < s.Base.CPU {
		return true
	}
	// A start time may move without a restart: cAdvisor derives it from the times of cgroup
	// files. The counter tells, if it has gained far less than it had.
	return sample.Start >= s.Base.Time && sample.CPU-s.Base.CPU > s.Base.CPU/leap
}

// returned reports whether a counter that fell has leapt back, rather than grown back.
func (s *Series) returned(sample Sample) bool {
	if s.BeforeReset == nil || sample.CPU < s.BeforeReset.CPU {
		return false
	}
	return float64(sample.CPU-s.Base.CPU) > leap*float64(s.CPU)*s.BaseAge.Seconds()
}

// usage computes a rate and holds it against the node's capacity and our clock.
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
