package history

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/store"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// horizon is the longest time until full that is reported. A Duration ends at 292 years.
const horizon = 10 * 365 * 24 * time.Hour

// A filesystem is the history of a volume or of a node's filesystem.
type filesystem struct {
	used series
	// Growth is a small difference of large numbers, so it is computed from exact readings: the
	// first of each minute, indexed like buckets, and the latest.
	first  [buckets]reading
	latest reading
}

type reading struct {
	time            int64 // Unix seconds; zero if there is no reading
	used, available int64 // bytes; available may be store.Unknown
}

func (f *filesystem) add(at time.Time, fs *store.Filesystem) {
	r := reading{at.Unix(), fs.UsedBytes, fs.AvailableBytes}
	if r.used == store.Unknown || r.time <= f.latest.time {
		return
	}
	start := r.time - step
	if f.latest.time == 0 { // it may not have existed a minute ago
		start = r.time
	}
	f.used.add(start, r.time, r.used)
	if r.time/step != f.latest.time/step {
		f.first[r.time/step%buckets] = r
	}
	f.latest = r
}

// growth compares the latest reading with the earliest in the window. It returns nil if those are
// the same.
func (f *filesystem) growth(q Query) *v1alpha1.Growth {
	first, last := q.minutes()
	for minute := first; minute <= last; minute++ {
		if r := f.first[minute%buckets]; r.time/step == minute && r.time < f.latest.time {
			return trend(r, f.latest)
		}
	}
	return nil
}

func trend(from, to reading) *v1alpha1.Growth {
	window := time.Duration(to.time-from.time) * time.Second
	g := &v1alpha1.Growth{Window: metav1.Duration{Duration: window}, BytesPerSecond: float64(to.used-from.used) / window.Seconds()}
	if to.available == store.Unknown {
		return g
	}
	// Other users of a shared filesystem fill it too. An expansion makes the second rate negative.
	rate := max(g.BytesPerSecond, float64(from.available-to.available)/window.Seconds())
	switch seconds := float64(to.available) / rate; {
	case to.available == 0:
		g.TimeUntilFull = &metav1.Duration{}
	case rate > 0 && seconds < horizon.Seconds():
		g.TimeUntilFull = &metav1.Duration{Duration: time.Duration(seconds) * time.Second}
	}
	return g
}
