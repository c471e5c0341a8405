// Package layerstats decides when the writable layers of containers are measured, and caches the
// results.
//
// A container runtime normally walks every layer every ten seconds, so files that no process touches
// cost CPU for as long as their container runs. A runtime that is configured not to, and that measures
// a layer on request, is driven by a Meter instead: eviction refreshes the layers that a limit or a
// threshold depends on, and the others are measured only for readers, in proportion to their number of files.
//
// Goroutines: Update and Refresh start one goroutine per measurement, at most one per layer, which
// may outlast the call. Run cancels them and waits for them. All methods are safe for concurrent use.
package layerstats

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/analyzer/walks"
)

// walkTimeout bounds one measurement, so that a lost response does not block a layer for good.
const walkTimeout = 10 * time.Minute

// listTimeout does the same for the list of layers, which an Update needs before any measurement.
const listTimeout = 2 * time.Minute

// A Snapshotter holds the layers of images and containers. The key of a container's writable layer is
// the container's ID. Calls may be concurrent, and return when their context is done.
type Snapshotter interface {
	// Snapshots returns the keys of all layers.
	Snapshots(ctx context.Context) ([]string, error)
	// SnapshotUsage measures a layer, which for a writable one takes a walk of its files. A layer that
	// no longer exists uses nothing.
	SnapshotUsage(ctx context.Context, key string) (bytes, inodes uint64, err error)
}

// A Meter measures the layers of one runtime.
type Meter struct {
	snapshotter Snapshotter
	scheduler   *walks.Scheduler
	log         *slog.Logger
	walks       sync.WaitGroup

	mu       sync.Mutex // guards the fields below, and those of each layer
	layers   map[string]*layer
	diskUsed uint64 // as of the last Update
	stopped  bool
}

// A layer is the state of one image layer or writable layer.
type layer struct {
	measurement       // the last successful measurement
	walk        *walk // nil unless one is running
	failing     bool  // the last walk failed
}

// A walk is a measurement in progress.
type walk struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{}
}

// New returns a Meter. It measures nothing until it is asked to.
func New(snapshotter Snapshotter, scheduler *walks.Scheduler, log *slog.Logger) *Meter {
	return &Meter{snapshotter: snapshotter, scheduler: scheduler, log: log, layers: map[string]*layer{}}
}

// Run waits until ctx is done, and then ends all measurements.
func (m *Meter) Run(ctx context.Context) error {
	<-ctx.Done()
	m.mu.Lock()
	m.stopped = true
	for _, l := range m.layers {
		if l.walk != nil {
			l.walk.cancel()
		}
	}
	m.mu.Unlock()
	m.walks.Wait()
	return nil
}

// Update starts measuring the layers that are new or due, and waits for at most timeout. running and exited
// have the IDs of the containers in those states, and diskUsed the bytes in use on the filesystem of the layers.
func (m *Meter) Update(ctx context.Context, running, exited map[string]bool, diskUsed uint64, timeout time.Duration) error {
	listCtx, cancel := context.WithTimeout(ctx, listTimeout)
	keys, err := m.snapshotter.Snapshots(listCtx)
	cancel()
	if err != nil {
		return fmt.Errorf("list the runtime's layers: %w", err)
	}

	m.mu.Lock()
	m.diskUsed = diskUsed
	exists := make(map[string]bool, len(keys))
	var started []*walk
	for _, key := range keys {
		exists[key] = true
		state := stateUnknown
		if running[key] {
			state = stateRunning
		} else if exited[key] {
			state = stateExited
		}
		l := m.layerLocked(key)
		if l.walk == nil && l.isDue(time.Now(), state, diskUsed) {
			started = append(started, m.startLocked(ctx, key, state, walks.Queue{}))
		}
	}
	maps.DeleteFunc(m.layers, func(key string, l *layer) bool { return !exists[key] && l.walk == nil })
	m.mu.Unlock()

	await(ctx, started, timeout)
	return nil
}

// Refresh starts measuring the layers of containers, unless that has just been done, and waits
// for at most timeout. It does not wait for a layer whose slow walk has recently ended.
func (m *Meter) Refresh(ctx context.Context, containers []string, timeout time.Duration) {
	m.mu.Lock()
	var awaited []*walk
	for _, id := range containers {
		l := m.layerLocked(id)
		w := l.walk
		if w == nil && time.Since(l.ended) >= minRefreshRest {
			w = m.startLocked(ctx, id, stateRunning, walks.Queue{Urgent: true})
		}
		if w != nil && !l.isBestAvailable(time.Now(), timeout) {
			awaited = append(awaited, w)
		}
	}
	m.mu.Unlock()

	await(ctx, awaited, timeout)
}

// Layer returns the last measurement of a container's writable layer. It does not block.
func (m *Meter) Layer(container string) (statsapi.FsStats, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l := m.layers[container]
	if l == nil || l.began.IsZero() {
		return statsapi.FsStats{}, false
	}
	return statsapi.FsStats{Time: metav1.NewTime(l.began), UsedBytes: new(l.bytes), InodesUsed: new(l.inodes)}, true
}

// MeasuringSince returns when the running measurement of a container's layer began, or the zero time. It also
// returns the zero time if the last measurement failed or was too slow for eviction. A container can cause that
// every time, so eviction must not wait for the next result.
func (m *Meter) MeasuringSince(container string) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l := m.layers[container]; l != nil && l.walk != nil && !l.failing && l.ended.Sub(l.began) < tooSlowForEviction {
		return l.walk.began
	}
	return time.Time{}
}

// Total returns the usage of all layers, including those of images. ok is false while one of them has
// not been measured yet.
func (m *Meter) Total() (bytes, inodes uint64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, l := range m.layers {
		if l.began.IsZero() {
			return 0, 0, false
		}
		bytes += l.bytes
		inodes += l.inodes
	}
	return bytes, inodes, true
}

func (m *Meter) layerLocked(key string) *layer {
	if m.layers[key] == nil {
		m.layers[key] = new(layer)
	}
	return m.layers[key]
}

// startLocked starts measuring a layer. The measurement continues if ctx is done.
func (m *Meter) startLocked(ctx context.Context, key string, state containerState, queue walks.Queue) *walk {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), walkTimeout)
	w := &walk{began: time.Now(), cancel: cancel, done: make(chan struct{})}
	if m.stopped {
		cancel()
		close(w.done)
		return w
	}

	l := m.layers[key]
	l.walk = w
	result := measurement{began: w.began, state: state, diskUsed: m.diskUsed}
	m.walks.Go(func() {
		defer close(w.done)
		defer cancel()
		err := m.scheduler.Do(ctx, queue, func() (err error) {
			result.began = time.Now()
			result.bytes, result.inodes, err = m.snapshotter.SnapshotUsage(ctx, key)
			return err
		})
		result.ended = time.Now()
		m.finish(key, l, result, err)
	})
	return w
}

// finish stores the result of a measurement. After an error, the previous result is retained with its time.
func (m *Meter) finish(key string, l *layer, result measurement, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	l.walk = nil
	if err == nil {
		l.measurement = result
	} else if !l.failing && !m.stopped {
		m.log.Warn("cannot measure a layer; will retry", "object", key, "err", err)
	}
	l.failing = err != nil
}

// await returns once the walks have ended, timeout has expired or ctx is done.
func await(ctx context.Context, walks []*walk, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, w := range walks {
		select {
		case <-w.done:
		case <-ctx.Done():
			return
		}
	}
}
