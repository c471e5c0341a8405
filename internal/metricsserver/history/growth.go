package history

import (
	"math"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// horizon is the longest time until full that is reported. A Duration ends at 292 years.
	horizon = 10 * 365 * 24 * time.Hour
	// sections is the number of parts of a span that must agree on its rate. A single import falls into one or two.
	sections = 3
	// tolerance is the factor by which two rates may differ and still count as the same.
	tolerance = 2
	// established is how long a trend must have lasted to be extrapolated by more than that time. A shorter
	// trend may be an image pull or a backup.
	established = 10 * time.Minute
	// minCleanups is how often a value must have fallen back to count as a cycle.
	minCleanups = 2
)

// growth returns the trends in the query's window, or nil if that has too few readings.
func (f *filesystem) growth(q Query) *v1alpha1.Growth {
	q.Window = min(max(q.Window, established), v1alpha1.RecentWindow)
	used := f.span(q, func(r reading) int64 { return r.used })
	if len(used) <= sections {
		return nil
	}

	g := &v1alpha1.Growth{Window: metav1.Duration{Duration: used.duration()}}
	if trend := used.trend(); trend != nil {
		g.Window.Duration = trend.duration()
		g.BytesPerSecond = new(trend.rate())
	}
	g.TimeUntilFull = f.timeUntilFull(q)
	return g
}

// timeUntilFull returns a forecast, or nil. It follows the available space and not the used space, because other
// users of a shared filesystem fill it too.
func (f *filesystem) timeUntilFull(q Query) *metav1.Duration {
	switch f.latest.available {
	case store.Unknown:
		return nil
	case 0:
		return &metav1.Duration{}
	}
	trend := f.span(q, func(r reading) int64 { return -r.available }).trend()
	if trend == nil || trend.rate() <= 0 {
		return nil
	}
	reach := established
	if trend.isEstablished() {
		reach = horizon
	}
	seconds := float64(f.latest.available) / trend.rate()
	if seconds > reach.Seconds() {
		return nil
	}
	// Zero would mean that no space is left.
	return &metav1.Duration{Duration: time.Duration(max(seconds, 1)) * time.Second}
}

// A span is the course of a value up to its latest reading, with one level for each measured minute.
type span []level

type level struct{ time, value int64 } // Unix seconds, and bytes

// span returns a value of the readings in the query's window.
func (f *filesystem) span(q Query, value func(reading) int64) span {
	first, last := q.minutes()
	s := make(span, 0, last-first+1)
	for minute := first; minute <= last; minute++ {
		r := f.first[minute%buckets]
		if minute == f.latest.time/step {
			r = f.latest
		}
		if r.time != 0 && r.time/step == minute {
			s = append(s, level{r.time, value(r)})
		}
	}
	return s
}

func (s span) last() level { return s[len(s)-1] }

func (s span) duration() time.Duration { return time.Duration(s.last().time-s[0].time) * time.Second }

func (s span) isEstablished() bool {
	return s.last().time/step-s[0].time/step >= int64(established/v1alpha1.Step)
}

// rate returns the net change per second.
func (s span) rate() float64 { return float64(s.last().value-s[0].value) / s.duration().Seconds() }

// trend returns the end of s whose rate describes the present, or nil if there is none. That is the longest
// end that changed evenly, unless a shorter one grew much faster.
func (s span) trend() span {
	var trend span
	for end := s; len(end) > sections; end = end[1:] {
		rate := end.rate()
		isSameTrend := trend != nil && rate <= trend.rate()+(tolerance-1)*math.Abs(trend.rate())
		// A few calm minutes after a burst may be the pause before the next burst.
		mayBePause := !end.isEstablished() && rate < s.rate()
		if !isSameTrend && !mayBePause && end.isEven() && end.continues() && !s.isCycle(rate) {
			trend = end
		}
	}
	return trend
}

// isEven reports whether every section of s has its part in the change. Repeated bursts are even, and one is not.
func (s span) isEven() bool {
	rate := s.rate()
	if rate == 0 {
		return !slices.ContainsFunc(s, func(p level) bool { return p.value != s[0].value })
	}
	last := len(s) - 1
	for i := range sections {
		if section := s[i*last/sections : (i+1)*last/sections+1]; section.rate()/rate < 1.0/tolerance {
			return false
		}
	}
	return true
}

// A pace is the rate of one minute, compared with that of its span.
type pace int

const (
	usual pace = iota
	pause
	burst
)

func paceOf(minute span, rate float64) pace {
	switch {
	case rate == 0:
		return usual
	case minute.rate()/rate < 1.0/tolerance:
		return pause
	case minute.rate()/rate > tolerance:
		return burst
	}
	return usual
}

// continues reports whether s is one trend from its first minute to its last. That is not so if it begins with a
// longer pause than those within it, or ends in a pause or a burst that is much longer than those within it.
func (s span) continues() bool {
	var (
		rate         = s.rate()
		longest      [burst + 1]int // of the runs within s, in minutes
		leadingPause int
		current      = pause
		length       int
	)
	for i := range len(s) - 1 {
		if next := paceOf(s[i:i+2], rate); next != current {
			if length == i && current == pause {
				leadingPause = length
			} else {
				longest[current] = max(longest[current], length)
			}
			current, length = next, 0
		}
		length++
	}
	return leadingPause <= longest[pause] && (current == usual || length <= tolerance*longest[current]+1)
}

// isCycle reports whether a change at rate is undone regularly, as by log rotation, and has not yet gone further
// than it did before. A cleanup undoes more than a minute's change.
func (s span) isCycle(rate float64) bool {
	if rate == 0 {
		return false
	}
	// progress is a value in minutes of change, so that it rises whatever the sign of rate is.
	progress := func(i int) float64 { return float64(s[i].value-s[0].value) / (rate * float64(step)) }
	cleanups, wasCleanup := 0, false
	furthest := math.Inf(-1)
	for i := range len(s) - 1 {
		isCleanup := progress(i)-progress(i+1) > 1
		if isCleanup && !wasCleanup {
			cleanups++
			furthest = max(furthest, progress(i))
		}
		wasCleanup = isCleanup
	}
	// The readings may have missed the last minute before each cleanup, so the latest minute does not count.
	return cleanups >= minCleanups && progress(len(s)-2) <= furthest+1
}
