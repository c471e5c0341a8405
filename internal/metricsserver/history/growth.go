package history

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// horizon is the longest time until full that is reported. A Duration ends at 292 years.
	horizon = 10 * 365 * 24 * time.Hour

	// sections is the number of parts of a window that must agree on a trend. Each needs a reading at
	// both ends.
	sections = 3
	// evenness is how much faster than its slowest section a window may change and still count as
	// steady. It allows for data that is written in batches.
	evenness = 1.5
	// minForecastBasis is how long a filesystem must have been measured before it gets a forecast. In
	// less time, the image pulls and copies during a start look like a trend.
	minForecastBasis = 10 * time.Minute
	// minCleanups is how often usage must have dropped within the hour to count as a cycle; see isCycle.
	minCleanups = 2
)

// growth returns the trend in the query's window, or nil if that has too few readings.
func (f *filesystem) growth(q Query) *v1alpha1.Growth {
	q.Window = min(max(q.Window, sections*v1alpha1.Step), v1alpha1.RecentWindow)
	readings := f.readings(q)
	if len(readings) <= sections {
		return nil
	}

	used := func(r reading) int64 { return r.used }
	g := &v1alpha1.Growth{
		Window:         metav1.Duration{Duration: time.Duration(f.latest.time-readings[0].time) * time.Second},
		BytesPerSecond: sustainedRate(readings, used),
	}
	if f.latest.available == store.Unknown {
		return g
	}

	// The available space may fall faster than the used space grows, because other users of a shared
	// filesystem fill it too. It may also fall more slowly, after an expansion. So the higher rate counts.
	rate := max(g.BytesPerSecond, sustainedRate(readings, func(r reading) int64 { return -r.available }))
	recent := f.readings(Query{Now: q.Now, Window: v1alpha1.RecentWindow})
	basis := time.Duration(f.latest.time-recent[0].time) * time.Second
	switch seconds := float64(f.latest.available) / rate; {
	case f.latest.available == 0:
		g.TimeUntilFull = &metav1.Duration{}
	case basis < minForecastBasis:
		// It is too early for a forecast.
	case rate > 0 && seconds < horizon.Seconds() && !isCycle(recent, rate):
		g.TimeUntilFull = &metav1.Duration{Duration: time.Duration(seconds) * time.Second}
	}
	return g
}

// readings returns one reading for each measured minute of the window. The last is the latest.
func (f *filesystem) readings(q Query) []reading {
	first, last := q.minutes()
	readings := make([]reading, 0, last-first+1)
	for minute := first; minute <= last; minute++ {
		if r := f.first[minute%buckets]; r.time != 0 && r.time/step == minute {
			readings = append(readings, r)
		}
	}
	if n := len(readings); n > 0 && readings[n-1].time/step == f.latest.time/step {
		readings[n-1] = f.latest
	}
	return readings
}

// sustainedRate returns the change of a value per second, as far as the change lasted throughout the readings.
// A single write or deletion falls into one section, and so does not count. A median of all slopes would
// mistake a jump in the middle of the window for a trend.
func sustainedRate(readings []reading, value func(reading) int64) float64 {
	rate := func(from, to reading) float64 { return float64(value(to)-value(from)) / float64(to.time-from.time) }
	last := len(readings) - 1
	overall := rate(readings[0], readings[last])
	if overall == 0 {
		return 0
	}

	slowest := overall
	for i := range sections {
		from := readings[i*last/sections]
		to := readings[(i+1)*last/sections]
		if section := rate(from, to); section/overall < slowest/overall {
			slowest = section
		}
	}

	switch share := slowest / overall; {
	case share <= 0:
		return 0
	case share < 1/evenness:
		return slowest
	default:
		return overall
	}
}

// isCycle reports whether space is freed regularly, as by log rotation, and is not yet scarcer than
// it was before. A cleanup frees more than a minute's growth at rate.
func isCycle(readings []reading, rate float64) bool {
	drops := 0
	scarcest := readings[0].available
	for i := 1; i < len(readings); i++ {
		if before := readings[i-1].available; float64(readings[i].available-before) > rate*float64(step) {
			drops++
			scarcest = min(scarcest, before)
		}
	}
	// A cleanup happened up to a minute after the last reading before it. So the true low point may be
	// a minute's growth below that reading.
	lowPoint := float64(scarcest) - rate*float64(step)
	latest := float64(readings[len(readings)-1].available)
	return drops >= minCleanups && latest >= lowPoint
}
