package store

import (
	"cmp"
	"time"
)

const (
	// longestWindow limits how far back a rate reaches if there is no recent sample. A rate may reach back to
	// the start of a newly seen container, or across failed scrapes. An older mean is not current usage.
	longestWindow = 10 * time.Minute
	// startPrecision is the precision of start times, which some kubelets truncate.
	startPrecision = time.Second
	// longestSampling is the longest time for which a healthy kubelet returns the same sample.
	longestSampling = 5 * time.Minute
	// overshoot is the factor by which a value may exceed the capacity and still count as imprecise.
	overshoot = 1.25
	// jumpFactor is the factor at which a suspect counter is considered to have jumped.
	jumpFactor = 2

	// No node has more than this, whatever capacity it reports.
	largestCPU    = 4096e9
	largestMemory = 1 << 50
)

// A Series is the usage of a node or container, plus the counter from which the next usage is
// computed. Ages are by the server's clock, at Snapshot.Received.
type Series struct {
	Usage
	// Detail was received at Snapshot.Detailed.
	Detail
	// UsageAge is the time since the kubelet last returned the sample that ends the window of Usage.
	UsageAge time.Duration
	// Skew is how far the kubelet's timestamp of that sample is ahead of Usage.UnixMilli.
	Skew time.Duration
	// Early is set while a container's Usage is not for autoscalers; see isEarly.
	Early bool

	// Start is when the counter began, in Unix milliseconds. It identifies an instance: one run of a
	// container, from its start to its restart.
	Start int64
	// Base is the sample at which the next window begins. It is zero before the first sample.
	Base    Counter
	BaseAge time.Duration
	// BaseBeforeStep is set if Base may have been stamped before the node's clock was stepped, that is,
	// set forward or back.
	BaseBeforeStep bool
	Gap            Gap
	// BeforeReset is the counter's value before it dropped. It is cleared once the counter
	// recovers.
	BeforeReset *Counter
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
	gapRestart
	gapStartup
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
		return "the kubelet reports more than the node's capacity, which a second sample must confirm"
	case gapRestart:
		return "its start time changed, and a rate takes two samples of one instance"
	case gapStartup:
		return "it has just started, and an autoscaler would count the cost of starting as load"
	default:
		return "the kubelet reports no CPU time or no memory for it"
	}
}

// An update applies one report to the previous snapshot. It contains the parameters that all samples of the
// report share.
type update struct {
	*Snapshot // the snapshot being built
	limits

	isFirst bool          // there is no recent report
	elapsed time.Duration // the time since the previous report, by the server's clock
	stepped bool          // the node's clock has jumped since the previous report
}

// limits are the settings of a Store that apply to one node.
type limits struct {
	capacity   Capacity
	isRunning  func(ContainerRef) bool // may be nil
	resolution time.Duration
	minWindow  time.Duration
	maxAge     time.Duration
	detailAge  time.Duration // how long details are carried from one snapshot to the next
}

// advance applies one sample to s. If the sample yields no reliable usage, the last usage is
// retained until it expires.
func (u *update) advance(s *Series, sample Sample) {
	s.UsageAge += u.elapsed
	s.BaseAge += u.elapsed
	s.BaseBeforeStep = s.BaseBeforeStep || u.stepped
	switch {
	case sample.CPU <= 0 || sample.Memory < 0:
		s.Gap = gapNoSample
	case sample.Counter != s.Base && !u.premature(s, sample):
		u.rebase(s, sample)
	case s.BaseAge > longestSampling+publishDelay:
		s.Gap = gapNoProgress
	case s.Gap == gapNone:
		s.UsageAge = 0 // the kubelet samples more slowly than it is scraped
	}
	if s.UsageAge > u.maxAge {
		s.Usage = Usage{}
	}
}

// premature reports whether it is better to wait for a later sample than to apply this one.
func (u *update) premature(s *Series, sample Sample) bool {
	if sample.Start != s.Start && sample.Start > sample.Time {
		// This is the start time of a new instance with the cached counter of the previous one.
		return sample.Start <= cmp.Or(u.Clock, u.Received).Add(time.Second).UnixMilli()
	}
	hasUsableBase := s.Base.CPU != 0 && !s.BaseBeforeStep && s.BaseAge <= u.maxAge
	if !hasUsableBase || sample.Start != s.Start {
		return false
	}
	window := between(s.Base.Time, sample.Time)
	if sample.CPU < s.Base.CPU {
		return window <= 0 // The samples were delivered out of order.
	}
	return window > 0 && window < u.minWindow
}

// rebase ends the current window of s at a sample, and begins the next one.
func (u *update) rebase(s *Series, sample Sample) {
	isSameInstance := s.Base.CPU != 0 && u.sameInstance(s, sample)
	isNewInstance := !isSameInstance && (s.Base.CPU == 0 || s.restarted(sample))
	// As upstream, a container's first usage for autoscalers is its mean since the start, if that is under a period.
	age := between(sample.Start, sample.Time)
	isInFirstPeriod := age > 0 && age < u.resolution
	sinceStart := isNewInstance || isSameInstance && s.Early && isInFirstPeriod
	used := int64(0)
	window := time.Duration(0)
	gap := gapRestart
	switch {
	case sinceStart:
		used, window, gap = u.sinceStart(sample)
	case isSameInstance:
		used, window, gap = u.sinceBase(s, sample)
	}

	// If the sample yields no usage, the last one is that of another instance.
	s.Early = s.Early || isNewInstance
	if gap == gapNone {
		rate := float64(used) / window.Seconds()
		gap = u.checkPlausible(s, rate, sample.Memory)
		if gap == gapNone {
			s.Usage = Usage{CPU: int64(rate), Memory: sample.Memory, Swap: sample.Swap, UnixMilli: u.serverTime(sample.Time), Window: window}
			s.UsageAge = 0
			s.Skew = between(s.UnixMilli, sample.Time)
			s.Early = sinceStart && u.isEarly(age)
		}
		if s.Swap > largestMemory {
			s.Swap = Unknown
		}
	}

	hasRecovered := s.BeforeReset != nil && sample.CPU >= s.BeforeReset.CPU
	switch {
	case !isSameInstance || s.BaseBeforeStep || hasRecovered:
		s.BeforeReset = nil
	case gap == gapReset && s.BeforeReset == nil:
		s.BeforeReset = new(s.Base)
	}

	s.BaseBeforeStep = !u.byCurrentClock(s, sample)
	s.Start = cmp.Or(sample.Start, s.Start)
	s.Base = sample.Counter
	s.BaseAge = 0
	s.Gap = gap
}

// sameInstance reports whether a sample certainly continues the counter of s. A start time can move
// without a restart, because cAdvisor derives it from cgroup file times.
func (u *update) sameInstance(s *Series, sample Sample) bool {
	switch {
	case sample.Start == s.Start || sample.Start == 0 || s.Start == 0:
		return true
	case sample.Start < s.Start || sample.CPU < s.Base.CPU:
		return false
	default:
		// A new instance would have started after the last sample of the old instance.
		if between(sample.Start, s.Base.Time) > startPrecision {
			return true
		}
		// A new instance could not have used more CPU time than the node had since its start.
		age := between(sample.Start, sample.Time)
		return age > startPrecision && float64(sample.CPU) > u.maxCPU()*(age+startPrecision).Seconds()
	}
}

// restarted reports whether the container has restarted, for a sample that sameInstance has rejected. If the
// container has not restarted either, the sample's counter cannot be interpreted.
func (s *Series) restarted(sample Sample) bool {
	if sample.Start < s.Start {
		return false
	}
	if sample.CPU < s.Base.CPU || sample.CPU-s.Base.CPU > s.Base.CPU/jumpFactor {
		return true
	}
	// The counters are close. That is usual in a crash loop, and there the mean usage of the two
	// instances is close too.
	mean := func(c Counter, start int64) float64 { return float64(c.CPU) / float64(c.Time-start) }
	return mean(sample.Counter, sample.Start) <= jumpFactor*mean(s.Base, s.Start)
}

// startupWindows is the length of a container's startup, in shortest windows: 10 s.
const startupWindows = 5

// isEarly reports whether upstream's server would wait for another sample, rather than serve the mean since a
// container's start. It waits during the startup, and if the container was missing from a scrape after its start.
// An autoscaler cannot tell the memory of a start from load, so every earlier sample adds needless replicas.
func (u *update) isEarly(age time.Duration) bool {
	wasMissing := !u.isFirst && age >= max(u.elapsed, u.resolution)
	return age < startupWindows*u.minWindow || wasMissing
}

// sinceStart returns the core-nanoseconds used since a container started, if it is young enough for its mean
// to be current. The age limit is stricter in the first report, because any container in that report may have
// run unobserved for a long time.
func (u *update) sinceStart(sample Sample) (used int64, window time.Duration, gap Gap) {
	age := between(sample.Start, sample.Time)
	isTooOld := age > u.maxAge && (u.isFirst || age > longestWindow)
	switch {
	case sample.Start == 0, age < u.minWindow, isTooOld:
		return 0, 0, gapFirstSample
	case !u.afterStep(sample.Start) && u.Received.Sub(u.ClockSet) < age+longestWindow:
		return 0, 0, gapClock
	}
	return sample.CPU, age, gapNone
}

// sinceBase returns the core-nanoseconds used since the previous sample. The window is always the
// kubelet's: the server's clock shows when samples arrived, not when they were taken.
func (u *update) sinceBase(s *Series, sample Sample) (used int64, window time.Duration, gap Gap) {
	base := s.Base
	if sample.CPU < base.CPU {
		return 0, 0, gapReset
	}
	window = between(base.Time, sample.Time)
	if s.BaseBeforeStep || window > s.BaseAge+longestSampling+publishDelay {
		return 0, 0, gapClock
	}
	if s.jumpedBack(sample, window) {
		base = *s.BeforeReset // the base was a stray reading, so the increase from it is not usage
	}
	window = between(base.Time, sample.Time)
	if window < u.minWindow {
		return 0, 0, gapNoProgress
	}
	return sample.CPU - base.CPU, window, gapNone
}

// jumpedBack reports whether a counter that dropped has jumped back, rather than grown back.
func (s *Series) jumpedBack(sample Sample, window time.Duration) bool {
	if s.BeforeReset == nil || sample.CPU < s.BeforeReset.CPU {
		return false
	}
	return float64(sample.CPU-s.Base.CPU) > jumpFactor*float64(s.CPU)*window.Seconds()
}

// maxCPU returns the nanocores beyond which a rate is suspect.
func (u *update) maxCPU() float64 { return overshoot * float64(cmp.Or(u.capacity.CPU, largestCPU)) }

// checkPlausible validates a usage. One rate far above the capacity is a counter that jumped. Two in a row
// mean that the capacity is stale, as after CPUs were added to a running node.
func (u *update) checkPlausible(s *Series, rate float64, memory int64) Gap {
	confirmed := s.Gap == gapImplausible || rate <= overshoot*float64(s.CPU)
	isImpossible := rate > largestCPU || memory > largestMemory
	isSuspect := rate > u.maxCPU() && !confirmed
	if isImpossible || isSuspect {
		return gapImplausible
	}
	return gapNone
}

// Exceeded reports whether a usage is too far above the capacity for both to be right.
func (c Capacity) Exceeded(u Usage) bool {
	exceedsCPU := c.CPU > 0 && float64(u.CPU) > overshoot*float64(c.CPU)
	exceedsMemory := c.Memory > 0 && float64(u.Memory) > overshoot*float64(c.Memory)
	return exceedsCPU || exceedsMemory
}
