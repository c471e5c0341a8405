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
	// frameSeconds is the interval of an archived frame.
	frameSeconds = 5 * step
	// settleSeconds is how long after a frame's end a volume's measurement of it may arrive.
	settleSeconds = 3 * step
	// batchSeconds is the interval at which frames are written to the archive, and so how much history
	// a power cut loses. The minutes in memory must outlast it.
	batchSeconds = 6 * frameSeconds
	// adoptionPeriod is how long a restored pod's history waits for the pod's first sample.
	adoptionPeriod = 10 * time.Minute

	// The kinds of archived object, besides those of workloads, which are capitalized.
	kindNode      = "node"
	kindClaim     = "claim"
	kindContainer = "container"
)

// A disk extends a Recorder's history to a week.
type disk struct {
	dir     *archive.Dir
	spool   *archive.Dir // has the frames of the current batch, for the successor of a killed process
	spooled int64        // the end of the last of them; owned by Run
	node    string
	log     *slog.Logger
	loaded  chan struct{}

	// Guarded by the Recorder's mu.
	workloads map[archive.Key]*usage
	restored  map[archive.Key]*usage // of pods that have not been sampled since the start
	archived  int64                  // the end of the last frame, in Unix seconds
	err       error                  // of the last write

	scanMu sync.Mutex // guards scans, and is held during a scan
	scans  map[scanKey]scan
}

// quantities are an object's series, in the order of archive.Buckets. Any may be nil.
type quantities [archive.Quantities]*series

// Persist makes the Recorder of a cluster of one node store a week of history in a directory, and
// record it by workload. The directory is written twice an hour, and spoolDir, which should be in memory,
// in between. Call it first, and then Run.
func (r *Recorder) Persist(node, dir, spoolDir string, log *slog.Logger) {
	r.disk = &disk{
		dir: archive.New(dir), spool: archive.New(spoolDir), node: node, log: log, loaded: make(chan struct{}),
		workloads: map[archive.Key]*usage{}, restored: map[archive.Key]*usage{},
	}
}

// Persistent reports whether Persist was called.
func (r *Recorder) Persistent() bool { return r.disk != nil }

// Loaded is closed once Run has restored the history. No sample may be stored before.
func (r *Recorder) Loaded() <-chan struct{} { return r.disk.loaded }

// Err returns why the history cannot be written, or nil.
func (r *Recorder) Err() error {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.disk.err
}

// Run restores the last hour, archives it as it ages, and saves it when ctx is done. It returns nil:
// an error costs only history.
func (r *Recorder) Run(ctx context.Context) error {
	started := time.Now()
	if err := r.restore(started.Unix()); err != nil {
		r.disk.log.Warn("cannot read part of the usage history; continuing without it", "err", err)
	}
	r.archive(settledBy(started.Unix(), frameSeconds)) // before new samples displace what was restored
	close(r.disk.loaded)
	tick := notify.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case now := <-tick.C:
			r.archive(settledBy(now.Unix(), batchSeconds))
			r.spool(settledBy(now.Unix(), frameSeconds))
			r.releaseMemory(now.Sub(started) > adoptionPeriod)
		case <-ctx.Done():
			if err := r.disk.dir.SaveRecent(r.recentFrames()); err != nil {
				r.disk.log.Warn("cannot save the last hour of usage", "err", err)
			}
			return nil
		}
	}
}

// restore reads the minutes that the last process saved. If it was killed, the archive and the
// spool have the same time in coarser steps.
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
	errRecent := r.disk.dir.ScanRecent(load)
	errDays := r.disk.dir.Scan(from-frameSeconds, func(f archive.Frame) {
		load(f)
		if f.Start <= now {
			r.disk.archived = max(r.disk.archived, f.Start+frameSeconds)
		}
	})
	errSpool := r.disk.spool.ScanRecent(load)
	return errors.Join(errRecent, errDays, errSpool)
}

// restoredLocked returns the series into which an entry is restored.
func (r *Recorder) restoredLocked(e *archive.Entry) quantities {
	k := e.Key
	n := ensure(r.nodes, r.disk.node)
	switch k.Kind {
	case kindNode:
		return n.quantities()
	case kindClaim:
		v := ensure(r.volumes, key{k.Namespace, k.Name})
		if v.reporter == nil {
			v.reporter = n
			n.volumes++
		}
		return v.quantities()
	}

	usages := r.disk.workloads
	if k.Kind == kindContainer {
		usages = r.disk.restored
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

// adoptLocked continues a pod's restored history.
func (r *Recorder) adoptLocked(o *inventory.Object, p *pod) {
	take := func(container string) *usage {
		k := containerKey(key{o.Namespace, o.Name}, o.UID, container)
		restored := r.disk.restored[k]
		delete(r.disk.restored, k)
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
	if n := r.nodes[r.disk.node]; n != nil && !yield(archive.Key{Kind: kindNode}, n.quantities()) {
		return
	}
	for k, v := range r.volumes {
		if !yield(archive.Key{Kind: kindClaim, Namespace: k.namespace, Name: k.name}, v.quantities()) {
			return
		}
	}
	for k, u := range r.disk.workloads {
		if !yield(k, u.quantities()) {
			return
		}
	}
}

// settledBy returns the end of the last interval of a length whose measurements have all arrived by now.
func settledBy(now, length int64) int64 { return (now - settleSeconds) / length * length }

// spool saves the frames up to until that are not archived yet. An error is not a problem of the node,
// because it costs history only if the process is killed.
func (r *Recorder) spool(until int64) {
	if until == r.disk.spooled {
		return
	}
	r.disk.spooled = until
	r.mu.RLock()
	frames := framesOf(r.archivedLocked, r.disk.archived, until, frameSeconds)
	r.mu.RUnlock()
	if err := r.disk.spool.SaveRecent(frames); err != nil {
		r.disk.log.Debug("cannot spool the usage history", "err", err)
	}
}

// archive appends the frames up to until.
func (r *Recorder) archive(until int64) {
	r.mu.RLock()
	frames := framesOf(r.archivedLocked, r.disk.archived, until, frameSeconds)
	r.mu.RUnlock()
	for _, f := range frames {
		err := r.disk.dir.Append(f) // without the lock, which a scrape needs
		r.mu.Lock()
		if err != nil && r.disk.err == nil {
			r.disk.log.Warn("cannot write the usage history; retrying", "err", err)
		}
		r.disk.err = err
		if err == nil {
			r.disk.archived = f.Start + frameSeconds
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
	for k, u := range r.disk.restored {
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

// framesOf sums the objects' minutes into frames of a length, from a multiple of it up to until.
// Frames without a measurement are left out.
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
		for minute := max(start/step, s.minute()-buckets+1, 0); minute < end/step && minute <= s.minute(); minute++ {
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

// releaseMemory drops the results of scans, and the restored pods if they will not be sampled again.
func (r *Recorder) releaseMemory(restoredPods bool) {
	r.disk.scanMu.Lock()
	r.disk.scans = nil
	r.disk.scanMu.Unlock()
	if restoredPods {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.disk.restored = nil
	}
}
