package history

import (
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/v1alpha1"
)

// maxScans bounds the results of scans that are cached for the next query.
const maxScans = 4

// A scanKey selects the archived history of the node and claims, or of workloads.
type scanKey struct {
	workloads    bool
	start, until int64 // Unix seconds
	step         int64 // seconds
}

// A scan is the history that was read from the archive, by object. Most workloads of a week are short-lived,
// so only the steps with measurements have a point.
type scan map[archive.Key][]point

// A point is an object's usage in one step of a long query.
type point struct {
	index   int64 // the number of steps since the start of the query
	buckets archive.Buckets
}

// IsLong reports whether the query reaches back further than the history in memory.
func (q Query) IsLong() bool { return q.Window > v1alpha1.RecentWindow }

// steps returns the start, length and number of a long query's buckets.
func (q Query) steps() (start, length, count int64) {
	length = frameSeconds
	if q.Window > 24*time.Hour {
		length = 60 * step
	}
	start = q.Now.Add(-q.Window).Unix() / length * length
	return start, length, (q.Now.Unix()-start)/length + 1
}

// scanArchive reads the history of either the workloads, or the node and claims. It also returns the time at
// which the archive ends. The result is cached, so that a list of many objects, or a dashboard that repeats
// its query, reads the archive once.
func (r *Recorder) scanArchive(q Query, workloads bool) (result scan, until int64) {
	r.mu.RLock()
	until = r.persistence.archived
	r.mu.RUnlock()
	start, length, _ := q.steps()
	k := scanKey{workloads, start, until, length}
	r.persistence.scanMu.Lock()
	defer r.persistence.scanMu.Unlock()
	if result, ok := r.persistence.scans[k]; ok {
		return result, until
	}

	result = scan{}
	err := r.persistence.dir.Scan(start, func(f archive.Frame) {
		for _, e := range f.Entries {
			// until is 0 if the archive has no recent frame, as after a long power cut.
			if (until == 0 || f.Start < until) && isWorkload(e.Key) == workloads {
				result.add(e, (f.Start-start)/length)
			}
		}
	})
	if err != nil {
		r.persistence.log.Debug("cannot read part of the usage history", "err", err)
	}
	if len(r.persistence.scans)%maxScans == 0 { // The cache is either full or not allocated.
		r.persistence.scans = map[scanKey]scan{}
	}
	r.persistence.scans[k] = result
	return result, until
}

func isWorkload(k archive.Key) bool { return k.Kind != kindNode && k.Kind != kindClaim }

func (s scan) add(e archive.Entry, index int64) {
	points := s[e.Key]
	if len(points) == 0 || points[len(points)-1].index != index {
		s[e.Key] = append(points, point{index, e.Buckets})
		return
	}
	last := &points[len(points)-1]
	for i, b := range e.Buckets {
		last.buckets[i] = merged(last.buckets[i], b)
	}
}

// longHistory returns an object's history for a window of more than an hour, or nil if nothing was measured in
// the window. It reads the archive, and takes the time since the end of the archive from the series in memory.
// recent returns those series, and is called with r.mu locked.
func (r *Recorder) longHistory(k archive.Key, q Query, recent func() quantities) *v1alpha1.History {
	if r.persistence == nil {
		return nil
	}
	archived, until := r.scanArchive(q, isWorkload(k))
	start, length, count := q.steps()
	var all [archive.Quantities][]archive.Bucket
	for i := range all {
		all[i] = make([]archive.Bucket, count)
	}

	add := func(p point) {
		for i, b := range p.buckets {
			if p.index < count {
				all[i][p.index] = merged(all[i][p.index], b)
			}
		}
	}
	for _, p := range archived[k] {
		add(p)
	}

	r.mu.RLock()
	series := recent()
	for index := max(until-start, 0) / length; index < count; index++ {
		from := max(start+index*length, until)
		to := start + (index+1)*length
		add(point{index: index, buckets: series.sum(from, to)})
	}
	r.mu.RUnlock()

	h := &v1alpha1.History{
		Start:       metav1.Unix(start, 0),
		Step:        metav1.Duration{Duration: time.Duration(length) * time.Second},
		CPU:         q.seriesOf(all[archive.CPU]),
		Memory:      q.seriesOf(all[archive.Memory]),
		Used:        q.seriesOf(all[archive.Used]),
		DiskRead:    q.seriesOf(all[archive.Read]),
		DiskWritten: q.seriesOf(all[archive.Written]),
		Throttled:   q.seriesOf(all[archive.Throttled]),
	}
	if h.CPU == nil && h.Memory == nil && h.Used == nil {
		return nil
	}
	return h
}

// seriesOf returns nil if none of the buckets was measured.
func (q Query) seriesOf(all []archive.Bucket) *v1alpha1.Series {
	var out v1alpha1.Series
	if q.Buckets {
		out.Means = make([]*int64, len(all))
		out.Peaks = make([]*int64, len(all))
	}

	var sum, seconds float64
	for i, b := range all {
		if b.Seconds == 0 {
			continue
		}
		mean := float64(b.Mean)
		peak := rounded(float64(b.Peak))
		sum += mean * float64(b.Seconds)
		seconds += float64(b.Seconds)
		out.Peak = max(out.Peak, peak)
		if q.Buckets {
			out.Means[i] = new(rounded(mean))
			out.Peaks[i] = &peak
		}
	}

	if seconds == 0 {
		return nil
	}
	out.Mean = rounded(sum / seconds)
	out.Measured = metav1.Duration{Duration: time.Duration(seconds) * time.Second}
	return &out
}
