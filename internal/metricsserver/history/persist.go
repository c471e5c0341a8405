package history

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"maps"
	"math"
	"sync"
	"time"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/history/archive"
	"github.com/holdfast-dev/holdfast/internal/metricsserver/inventory"
)

const (
	// frameSeconds is the interval of an archived frame, which is the usage of all objects in that interval.
	frameSeconds = 5 * step
	// settleSeconds is how long after a frame's end a volume's measurement for that frame may still arrive.
	settleSeconds = 3 * step
	// batchSeconds is the interval at which frames are written to the archive, and so how much history
	// a power cut loses. The history in memory must be longer than this interval.
	batchSeconds = 6 * frameSeconds
	// adoptionPeriod is how long a restored pod's history waits for the pod's first sample.
	adoptionPeriod = 10 * time.Minute

	// The kinds of archived object, besides those of workloads, which are capitalized.
	kindNode      = "node"
	kindClaim     = "claim"
	kindContainer = "container"
)

// A persistence extends a Recorder's history to a week, by archiving it on disk.
type persistence struct {
	dir *archive.Dir
	// spool contains the frames that are not archived yet. If this process is killed, the next process
	// restores them.
	spool *archive.Dir
	// spooled is the time up to which frames were last spooled, in Unix seconds. Only Run uses it.
	spooled int64
	node    string
	log     *slog.Logger
	loaded  chan struct{}

	// Guarded by the Recorder's mu.
	workloads map[archive.Key]*usage
	// restored is the history that the previous process saved, for pods that have not been sampled since the
	// start.
	restored map[archive.Key]*usage
	archived int64 // the end of the last frame, in Unix seconds
	err      error // the error of the last write

	scanMu sync.Mutex // guards scans, and is held during a scan
	scans  map[scanKey]scan
}

// quantities are an object's series, in the order of archive.Buckets. Any may be nil.
type quantities [archive.Quantities]*series

// Persist makes the Recorder store a week of history in dir, and record history by workload. It is for a
// cluster of one node. dir is written twice an hour. In between, frames are written to spoolDir, which should
// be in memory. Call Persist before any other method, and then call Run.
func (r *Recorder) Persist(node, dir, spoolDir string, log *slog.Logger) {
	r.persistence = &persistence{
		dir: archive.New(dir), spool: archive.New(spoolDir), node: node, log: log, loaded: make(chan struct{}),
		workloads: map[archive.Key]*usage{}, restored: map[archive.Key]*usage{},
	}
}

// Persistent reports whether Persist was called.
func (r *Recorder) Persistent() bool { return r.persistence != nil }

// Loaded is closed once Run has restored the history. No sample may be stored before.
func (r *Recorder) Loaded() <-chan struct{} { return r.persistence.loaded }

// Err returns why the history cannot be written, or nil.
func (r *Recorder) Err() error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.persistence.err
}

// Run restores the last hour, archives it as it ages, and saves it when ctx is done. It returns nil:
// an error costs only history.
func (r *Recorder) Run(ctx context.Context) error {
	started := time.Now()
	if err := r.restore(started.Unix()); err != nil {
		r.persistence.log.Warn("cannot read part of the usage history; continuing without it", "err", err)
	}
	// Archive the restored history before new samples displace it.
	r.archive(settledBy(started.Unix(), frameSeconds))
	close(r.persistence.loaded)
	tick := notify.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			r.archive(settledBy(now.Unix(), batchSeconds))
			r.spool(settledBy(now.Unix(), frameSeconds))
			r.releaseMemory(now.Sub(started) > adoptionPeriod)
		case <-ctx.Done():
			if err := r.persistence.dir.SaveRecent(r.recentFrames()); err != nil {
				r.persistence.log.Warn("cannot save the last hour of usage", "err", err)
			}
			return nil
		}
	}
}

// restore reads the minutes that the previous process saved when it stopped. If that process was killed, the
// archive and the spool cover the same time in coarser steps.
func (r *Recorder) restore(now int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	from := now - buckets*step
	load := func(f archive.Frame) {
		if f.Start > now { // the clock was set back
			return
		}
		from = min(from, f.Start)
		for _, e := range f.Entries {
			for i, s := range r.restoredLocked(&e) {
				s.restore(f.Start, e.Buckets[i])
			}
		}
	}
	// Each source is read even if another is damaged.
	errRecent := r.persistence.dir.ScanRecent(load)
	errDays := r.persistence.dir.Scan(from-frameSeconds, func(f archive.Frame) {
		load(f)
		if f.Start <= now {
			r.persistence.archived = max(r.persistence.archived, f.Start+frameSeconds)
		}
	})
	errSpool := r.persistence.spool.ScanRecent(load)
	return errors.Join(errRecent, errDays, errSpool)
}

// restoredLocked returns the series into which an entry is restored.
func (r *Recorder) restoredLocked(e *archive.Entry) quantities {
	k := e.Key
	n := ensure(r.nodes, r.persistence.node)
	switch k.Kind {
	case kindNode:
		return n.quantities()
	case kindClaim:
		return ensure(r.volumes, key{k.Namespace, k.Name}).quantities()
	}

	usages := r.persistence.workloads
	if k.Kind == kindContainer {
		usages = r.persistence.restored
	}
	u := ensure(usages, k)
	u.activity.allocateFor(&e.Buckets)
	return u.quantities()
}

// ensure returns an element of m, which it adds if it is missing.
func ensure[K comparable, V any](m map[K]*V, k K) *V {
	if m[k] == nil {
		m[k] = new(V)
	}
	return m[k]
}

func (n *node) quantities() quantities {
	return quantities{archive.CPU: &n.usage.cpu, archive.Memory: &n.usage.memory, archive.Used: &n.fs.used}
}

func (v *volume) quantities() quantities { return quantities{archive.Used: &v.fs.used} }

func (u *usage) quantities() quantities {
	return quantities{
		archive.CPU:       &u.cpu,
		archive.Memory:    &u.memory,
		archive.Read:      u.activity.read,
		archive.Written:   u.activity.written,
		archive.Throttled: u.activity.throttled,
	}
}

// containerKey names a container of one incarnation of a pod, or its total if container is empty.
func containerKey(k key, uid uint32, container string) archive.Key {
	return archive.Key{Kind: kindContainer, Namespace: k.namespace, Name: fmt.Sprintf("%s/%x/%s", k.name, uid, container)}
}

// adoptLocked moves a pod's restored history, if there is any, into p.
func (r *Recorder) adoptLocked(o *inventory.Object, p *pod) {
	take := func(container string) *usage {
		k := containerKey(key{o.Namespace, o.Name}, o.UID, container)
		restored := r.persistence.restored[k]
		delete(r.persistence.restored, k)
		return restored
	}
	if total := take(""); total != nil {
		*p.total = *total
	}
	for i, c := range p.containers {
		if own := take(c.name); own != nil {
			p.containers[i].usage = own
		}
	}
}

// archivedLocked yields the objects whose history is retained for a week.
func (r *Recorder) archivedLocked(yield func(archive.Key, quantities) bool) {
	if n := r.nodes[r.persistence.node]; n != nil && !yield(archive.Key{Kind: kindNode}, n.quantities()) {
		return
	}
	for k, v := range r.volumes {
		if !yield(archive.Key{Kind: kindClaim, Namespace: k.namespace, Name: k.name}, v.quantities()) {
			return
		}
	}
	for k, u := range r.persistence.workloads {
		if !yield(k, u.quantities()) {
			return
		}
	}
}

// settledBy divides time into intervals of length seconds. It returns the end of the last interval whose
// measurements have all arrived by now.
func settledBy(now, length int64) int64 { return (now - settleSeconds) / length * length }

// spool saves the frames up to until that are not archived yet. An error is not a problem of the node,
// because it costs history only if the process is killed.
func (r *Recorder) spool(until int64) {
	if until == r.persistence.spooled {
		return
	}
	r.persistence.spooled = until
	r.mu.RLock()
	frames := framesOf(r.archivedLocked, r.persistence.archived, until, frameSeconds)
	r.mu.RUnlock()
	if err := r.persistence.spool.SaveRecent(frames); err != nil {
		r.persistence.log.Debug("cannot spool the usage history", "err", err)
	}
}

// archive appends the frames up to until.
func (r *Recorder) archive(until int64) {
	r.mu.RLock()
	frames := framesOf(r.archivedLocked, r.persistence.archived, until, frameSeconds)
	r.mu.RUnlock()
	for _, f := range frames {
		// The write happens without the lock, because a scrape needs the lock.
		err := r.persistence.dir.Append(f)
		r.mu.Lock()
		if err != nil && r.persistence.err == nil {
			r.persistence.log.Warn("cannot write the usage history; retrying", "err", err)
		}
		r.persistence.err = err
		if err == nil {
			r.persistence.archived = f.Start + frameSeconds
		}
		r.mu.Unlock()
		if err != nil {
			return
		}
	}
}

// recentFrames returns every minute that is in memory.
func (r *Recorder) recentFrames() []archive.Frame {
	r.mu.RLock()
	defer r.mu.RUnlock()
	all := maps.Collect(r.archivedLocked)
	for k, u := range r.persistence.restored {
		all[k] = u.quantities()
	}
	for k, p := range r.pods {
		all[containerKey(k, p.uid, "")] = p.total.quantities()
		for _, c := range p.containers {
			if c.usage != nil && c.usage != p.total {
				all[containerKey(k, p.uid, c.name)] = c.usage.quantities()
			}
		}
	}
	return framesOf(maps.All(all), 0, time.Now().Unix()+step, step)
}

// framesOf sums the objects' minutes into frames of length seconds, between from and until. from must be a
// multiple of length. Frames without a measurement are left out.
func framesOf(objects iter.Seq2[archive.Key, quantities], from, until, length int64) []archive.Frame {
	var newest int64
	for _, all := range objects {
		for _, s := range all {
			if s != nil {
				newest = max(newest, s.end)
			}
		}
	}
	var frames []archive.Frame
	oldest := (newest - buckets*step) / length * length
	for start := max(from, oldest); start < newest && start+length <= until; start += length {
		f := archive.Frame{Start: start}
		for k, all := range objects {
			e := archive.Entry{Key: k, Buckets: all.sum(start, start+length)}
			if e.Buckets != (archive.Buckets{}) {
				f.Entries = append(f.Entries, e)
			}
		}
		if len(f.Entries) > 0 {
			frames = append(frames, f)
		}
	}
	return frames
}

// sum merges the minutes from start to end.
func (q quantities) sum(start, end int64) (sums archive.Buckets) {
	for i, s := range q {
		if s == nil {
			continue
		}
		first := max(start/step, s.minute()-buckets+1, 0)
		last := min(end/step-1, s.minute())
		for minute := first; minute <= last; minute++ {
			at := minute % buckets
			sums[i] = merged(sums[i], archive.Bucket{Seconds: uint16(s.seconds[at]), Mean: s.mean[at], Peak: s.peak[at]})
		}
	}
	return sums
}

func merged(a, b archive.Bucket) archive.Bucket {
	seconds := float64(a.Seconds) + float64(b.Seconds)
	if b.Seconds == 0 {
		return a
	}
	mean := (float64(a.Mean)*float64(a.Seconds) + float64(b.Mean)*float64(b.Seconds)) / seconds
	return archive.Bucket{Seconds: uint16(min(seconds, math.MaxUint16)), Mean: float32(mean), Peak: max(a.Peak, b.Peak)}
}

// restore adds a bucket that begins at start. s may be nil.
func (s *series) restore(start int64, b archive.Bucket) {
	end := start + min(int64(b.Seconds), frameSeconds)
	if s == nil || b.Seconds == 0 || start < 0 || end <= s.end {
		return
	}
	first := max(start, s.end) / step
	s.add(start, end, rounded(float64(b.Mean)))
	for minute := first; minute <= s.minute(); minute++ {
		s.peak[minute%buckets] = max(s.peak[minute%buckets], b.Peak)
	}
}

// releaseMemory drops the cached scans of the archive. With dropRestored, it also drops the restored history
// of the pods that have not been sampled since the start.
func (r *Recorder) releaseMemory(dropRestored bool) {
	r.persistence.scanMu.Lock()
	r.persistence.scans = nil
	r.persistence.scanMu.Unlock()
	if dropRestored {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.persistence.restored = nil
	}
}
