package history

import (
	"math"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

const (
	// step is the length of a bucket, in seconds.
	step = int64(v1alpha1.Step / time.Second)
	// buckets is the number of buckets in a series: one for each minute of the last hour, and the current one.
	buckets = int64(v1alpha1.RecentWindow/v1alpha1.Step) + 1
)

// A series is a ring of buckets of one quantity, to seven significant digits. The bucket of minute m
// since the epoch has the index m%buckets. The zero value is empty.
type series struct {
	end        int64 // the end of the last sample, in Unix seconds
	mean, peak [buckets]float32
	seconds    [buckets]uint8 // how much of the bucket was measured
}

// add records that the quantity had a value from start to end, in Unix seconds. Time that is already
// recorded is skipped, so a repeated sample has no effect.
func (s *series) add(start, end, value int64) {
	if end <= s.end {
		return
	}
	// The buckets of the new minutes still contain the values of an hour ago.
	oldest := (end-1)/step - buckets + 1
	for minute := max(s.minute()+1, oldest); minute*step < end; minute++ {
		i := minute % buckets
		s.mean[i] = 0
		s.peak[i] = 0
		s.seconds[i] = 0
	}

	start = min(start, end-1) // Every sample counts for at least a second.
	start = max(start, s.end, oldest*step)
	for start < end {
		i := start / step % buckets
		length := min(end-start, step-start%step)
		s.seconds[i] += uint8(length)
		s.mean[i] += float32((float64(value) - float64(s.mean[i])) * float64(length) / float64(s.seconds[i]))
		s.peak[i] = max(s.peak[i], float32(value))
		start += length
	}
	s.end = end
}

// minute returns the minute of the newest bucket.
func (s *series) minute() int64 { return (s.end - 1) / step }

// read summarizes the query's window. It returns nil if nothing was measured in the window. s may be nil.
func (s *series) read(q Query) *v1alpha1.Series {
	if s == nil {
		return nil
	}
	var out v1alpha1.Series
	first, last := q.minutes()
	var values []int64 // one allocation for all buckets
	if n := last - first + 1; q.Buckets {
		out.Means = make([]*int64, n)
		out.Peaks = make([]*int64, n)
		values = make([]int64, 0, 2*n)
	}

	var sum, seconds float64
	for minute := max(first, s.minute()-buckets+1); minute <= min(last, s.minute()); minute++ {
		i := minute % buckets
		if s.seconds[i] == 0 {
			continue
		}
		mean := float64(s.mean[i])
		peak := rounded(float64(s.peak[i]))
		sum += mean * float64(s.seconds[i])
		seconds += float64(s.seconds[i])
		out.Peak = max(out.Peak, peak)
		if q.Buckets {
			values = append(values, rounded(mean), peak)
			out.Means[minute-first] = &values[len(values)-2]
			out.Peaks[minute-first] = &values[len(values)-1]
		}
	}

	if seconds == 0 {
		return nil
	}
	out.Mean = rounded(sum / seconds)
	out.Measured = metav1.Duration{Duration: time.Duration(seconds) * time.Second}
	return &out
}

// rounded rounds to the nearest int64. It saturates, because a float32 may round the largest int64 up.
func rounded(value float64) int64 {
	if value >= math.MaxInt64 {
		return math.MaxInt64
	}
	return int64(math.Round(value))
}

// A Query selects a part of the history.
type Query struct {
	Now     time.Time
	Window  time.Duration // whole Steps, at most MaxWindow
	Buckets bool          // include each bucket
}

func (q Query) minutes() (first, last int64) {
	last = q.Now.Unix() / step
	return last - int64(q.Window/v1alpha1.Step), last
}

// history returns nil if no quantity was measured in the window. Either argument may be nil.
func (q Query) history(u *usage, f *filesystem) *v1alpha1.History {
	first, _ := q.minutes()
	h := &v1alpha1.History{Start: metav1.Unix(first*step, 0)}
	if u != nil {
		h.CPU = u.cpu.read(q)
		h.Memory = u.memory.read(q)
		h.DiskRead = u.activity.read.read(q)
		h.DiskWritten = u.activity.written.read(q)
		h.Throttled = u.activity.throttled.read(q)
	}
	if f != nil {
		h.Used = f.used.read(q)
	}
	if h.CPU == nil && h.Memory == nil && h.Used == nil {
		return nil
	}
	return h
}
