// Package podworker drives each pod through its lifecycle.
//
// A worker reads requests (Update, Trigger, SyncKnown) and the status cache, and calls a [Syncer].
// One such call is a step; steps for one UID never overlap. The package guarantees:
//
//   - A terminated UID never runs again unless its source removes it and adds it
//     again. The new instance then starts after the old one has finished.
//   - Static pods with the same namespace and name run one after another,
//     whatever their UIDs, and after any orphan of that name.
//   - A grace period can only shrink.
//   - A failed step is retried with backoff.
//   - Cancelling the context stops the work and undoes nothing.
//
// Run starts one goroutine per pod UID, which exits when the pod has finished or the context is
// done, and one more during each step. All methods are safe for concurrent use.
package podworker

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// A Syncer performs the steps of a pod's lifecycle. Calls for different pods are concurrent; calls
// for one pod never are. Every call returns soon after its context is cancelled and leaves running
// containers alone. The status argument is newer than the end of the previous call for that UID and
// must not be modified.
type Syncer interface {
	// SyncPod makes the pod's containers match its spec. It reports terminal once no container is
	// running or will run again.
	SyncPod(ctx context.Context, pod, mirror *v1.Pod, status *observed.Status) (terminal bool, err error)
	// SyncTerminating stops all containers within grace seconds (never nil, at least 1). It returns
	// nil only when nothing is running.
	SyncTerminating(ctx context.Context, pod *v1.Pod, status *observed.Status, grace *int64) error
	// SyncTerminated releases the pod's resources other than its containers.
	SyncTerminated(ctx context.Context, pod *v1.Pod, status *observed.Status) error
	// SyncRemains removes the pod's dead containers after its termination has been reported. A
	// failure is harmless: the next SyncOrphan for the pod removes them.
	SyncRemains(ctx context.Context, pod *v1.Pod, status *observed.Status) error
	// SyncOrphan stops a pod that is not desired and removes it from the runtime and the disk. Only
	// the UID, namespace and name of orphan are set.
	SyncOrphan(ctx context.Context, orphan observed.Pod) error
}

// statusCache blocks until it has a status newer than moment or ctx is done.
type statusCache interface {
	GetNewerThan(ctx context.Context, uid types.UID, moment time.Time) (*observed.Status, error)
}

// Config configures the Workers. Log, Syncer and Cache are required.
type Config struct {
	Log      *slog.Logger
	Syncer   Syncer
	Cache    statusCache
	Recorder record.EventRecorder // nil: no events

	// Refresh requests a new status for one pod without waiting for it. It is called after each
	// step, so that the next step need not wait for a relist. Optional.
	Refresh func(uid types.UID)
	// BeforeSync is called before a step changes a pod. Refresh follows when the step is done.
	// Optional.
	BeforeSync func(uid types.UID)
	// Busy is called every BusyPeriod during a step that takes longer than that, so that the pod's
	// status does not wait for the step. It must not block. Optional.
	Busy func(uid types.UID)
	// RetryAt returns when a pod must be synced even without an event: at the end of a container's
	// backoff. Optional.
	RetryAt func(pod *v1.Pod) (at time.Time, ok bool)
	// Deadline returns when a pod's activeDeadlineSeconds expire. The pod is synced then, even if a
	// sync is still waiting for a volume or an image. Optional.
	Deadline func(pod *v1.Pod) (at time.Time, ok bool)
	// Finished is called after SyncTerminated has succeeded for a pod, before the pod's next
	// instance starts. Optional.
	Finished func(pod *v1.Pod)

	Resync        time.Duration // interval between syncs of an idle pod; default 1 min, plus up to 50% by UID
	BusyPeriod    time.Duration // default 1 s
	RetryMin      time.Duration // initial backoff after a failed step; default 100 ms, doubled with jitter
	RetryMax      time.Duration // maximum backoff; default 10 s
	StatusTimeout time.Duration // a step fails after waiting this long for a newer status; default 2 min

	Metrics prometheus.Registerer // optional
}

func (c Config) withDefaults() Config {
	if c.Recorder == nil {
		c.Recorder = &record.FakeRecorder{} // discards events when it has no channel
	}
	if c.Refresh == nil {
		c.Refresh = func(types.UID) {}
	}
	if c.BeforeSync == nil {
		c.BeforeSync = func(types.UID) {}
	}
	if c.Busy == nil {
		c.Busy = func(types.UID) {}
	}

	if c.RetryAt == nil {
		c.RetryAt = func(*v1.Pod) (time.Time, bool) { return time.Time{}, false }
	}
	if c.Deadline == nil {
		c.Deadline = func(*v1.Pod) (time.Time, bool) { return time.Time{}, false }
	}
	if c.Finished == nil {
		c.Finished = func(*v1.Pod) {}
	}

	c.Resync = cmp.Or(c.Resync, time.Minute)
	c.BusyPeriod = cmp.Or(c.BusyPeriod, time.Second)
	c.RetryMin = cmp.Or(c.RetryMin, 100*time.Millisecond)
	c.RetryMax = cmp.Or(c.RetryMax, 10*time.Second)
	c.StatusTimeout = cmp.Or(c.StatusTimeout, 2*time.Minute)
	return c
}

// Workers manages the workers of all pods.
type Workers struct {
	cfg     Config
	metrics *metrics
	spawn   notify.Signal // a worker needs its goroutine
	ended   notify.Signal // a worker has finished

	mu struct {
		sync.Mutex
		workers map[types.UID]*worker
		// queues contains the workers of static pods and orphans, by namespace/name and in arrival
		// order. A static pod starts only when its worker is the first in its queue.
		queues    map[string][]*worker
		unstarted []*worker // workers that have no goroutine yet
		synced    bool      // SyncKnown was called: a pod without a worker is not running
	}
}

// New returns a Workers. Call Run to start it.
func New(cfg Config) *Workers {
	w := &Workers{
		cfg:     cfg.withDefaults(),
		metrics: newMetrics(cfg.Metrics),
		spawn:   notify.NewSignal(),
		ended:   notify.NewSignal(),
	}
	w.mu.workers = map[types.UID]*worker{}
	w.mu.queues = map[string][]*worker{}
	return w
}

// Run runs the workers until ctx is done and all steps in progress have returned.
func (w *Workers) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		for _, k := range w.takeUnstarted() {
			wg.Go(func() { w.work(ctx, k) })
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.spawn:
		}
	}
}

// PodFinished returns a channel that fires if a pod has finished since the last receive. It is
// never closed.
func (w *Workers) PodFinished() <-chan struct{} { return w.ended }

func (w *Workers) takeUnstarted() []*worker {
	w.mu.Lock()
	defer w.mu.Unlock()
	unstarted := w.mu.unstarted
	w.mu.unstarted = nil
	return unstarted
}

// work runs one worker's steps until it has finished or ctx is done.
func (w *Workers) work(ctx context.Context, k *worker) {
	for {
		next, more := w.step(ctx, k)
		if !more || !k.sleep(ctx, next) {
			return
		}
	}
}

// step runs at most one step. It returns the delay before the next one, or false if there is none.
func (w *Workers) step(ctx context.Context, k *worker) (next delay, more bool) {
	if ctx.Err() != nil {
		return delay{}, false
	}
	j := w.begin(ctx, k)
	if j == nil {
		return delay{duration: w.cfg.Resync}, true // another pod of this name comes first
	}
	stop := w.monitorStep(k, j)
	terminal, err := w.sync(j)
	stop()
	next, more = w.advance(k, j, terminal, err)
	w.cfg.Refresh(k.uid)
	return next, more
}

// monitorStep periodically calls Config.Busy, and interrupts a step that outlasts the pod's deadline.
// No call is in progress once stop has returned.
func (w *Workers) monitorStep(k *worker, j *job) (stop func()) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(w.cfg.BusyPeriod)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				w.cfg.Busy(k.uid)
				if w.missesDeadline(k, j) {
					j.cancel()
				}
			case <-done:
				return
			}
		}
	})
	return func() {
		close(done)
		wg.Wait()
	}
}

// sync calls the Syncer for j.
func (w *Workers) sync(j *job) (terminal bool, err error) {
	if j.orphan != nil {
		w.cfg.BeforeSync(j.orphan.UID)
		o := observed.Pod{UID: j.orphan.UID, Namespace: j.orphan.Namespace, Name: j.orphan.Name}
		return false, w.cfg.Syncer.SyncOrphan(j.ctx, o)
	}
	status, err := w.newerStatus(j)
	if err != nil {
		return false, err
	}
	w.cfg.BeforeSync(j.pod.UID)
	began := time.Now()
	defer func() { w.metrics.observeStep(j, began) }()
	switch j.state {
	case lifecycle.Terminating:
		return false, w.cfg.Syncer.SyncTerminating(j.ctx, j.pod, status, &j.grace)
	case lifecycle.Terminated:
		return false, w.syncTerminated(j, status)
	default:
		return w.cfg.Syncer.SyncPod(j.ctx, j.pod, j.mirror, status)
	}
}

// syncTerminated releases the pod's resources, reports it as finished, and removes its dead containers
// while the final status is sent to the API server.
func (w *Workers) syncTerminated(j *job, status *observed.Status) error {
	if err := w.cfg.Syncer.SyncTerminated(j.ctx, j.pod, status); err != nil {
		return err
	}
	w.cfg.Finished(j.pod)
	if err := w.cfg.Syncer.SyncRemains(j.ctx, j.pod, status); err != nil && j.ctx.Err() == nil {
		w.cfg.Log.Warn("cannot remove dead containers of terminated pod", "pod", j.pod.Namespace+"/"+j.pod.Name, "podUID", j.pod.UID, "err", err)
	}
	return nil
}
