// Package reconciler drives each volume through its lifecycle: it gathers the facts about a changed
// host path, calls [lifecycle.Decide], and executes the step. It is the only writer of records and
// PVs.
//
// Workers process different paths concurrently, but never two paths that lead to the same storage.
// All methods are safe for concurrent use.
package reconciler

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/linux/diskprobe"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
	"github.com/holdfast-dev/holdfast/internal/provisioner/telemetry"
)

const (
	workers        = 8 // they mostly wait for fsync and the API
	syncTimeout    = time.Minute
	initialBackoff = 50 * time.Millisecond
)

type ledger interface {
	Acquire(dirs ...string) error
	Select(match func(*lifecycle.Record) bool) []lifecycle.Record
	Save(lifecycle.Record) (lifecycle.Record, error)
	Delete(id string) error
}

// A tracker runs the cleanings in the background, and reports their state by record ID.
type tracker interface {
	Ensure(lifecycle.Task) lifecycle.Cleaning
	Drop(ctx context.Context, id string) error
}

type jobs interface {
	Exists(ctx context.Context, name string) (bool, error)
	Remove(ctx context.Context, name string) error
}

// Config configures a Reconciler. All fields are required.
type Config struct {
	Client    kubernetes.Interface
	Node      lifecycle.Node // optional
	Cache     *volumecache.Cache
	Inventory *diskprobe.Inventory
	Ledger    ledger
	Tracker   tracker
	Jobs      jobs
	// HostStateDir is the ledger's state directory as the host names it. It is empty if the records are in
	// the discovery directories.
	HostStateDir string
	// VerifyCache reports whether the cache has contained every PV of this node since the given time.
	// It is expensive. If it returns false, the cache is being completed.
	VerifyCache func(ctx context.Context, since time.Time) (bool, error)
	// WatchAllPVs makes the cache include hidden PVs from now on, because of the given one.
	WatchAllPVs func(hidden *v1.PersistentVolume)
	// ListPVs returns this node's PVs as the API had them at or after the given time. It is expensive.
	ListPVs func(ctx context.Context, since time.Time) ([]*v1.PersistentVolume, error)
	// ListOtherPVs is ListPVs for the PVs of other nodes whose data may be on an entry of the cache's scan.
	ListOtherPVs func(ctx context.Context, since time.Time) ([]*v1.PersistentVolume, error)
	// ResetRoot resets the root directory of an empty mount point.
	ResetRoot func(context.Context, lifecycle.Task) error
	// Period is the maximum backoff before a held volume, or one whose step failed, is synced
	// again.
	Period  time.Duration
	Events  *telemetry.Reporter
	Metrics *telemetry.Metrics
	Log     *slog.Logger
}

// A Reconciler manages the volumes of one node.
type Reconciler struct {
	cfg     Config
	created time.Time
	// A sync locks its path first, and then the storage that the path leads to.
	paths, storage storageLocks
	resolved       resolvedPaths
	// These are set once RBAC has denied a patch of a PV, or a list of claims. The request is not
	// attempted again until the next resync clears them.
	patchDenied, claimsDenied atomic.Bool

	mu            sync.Mutex // guards the fields below
	running       bool
	reports       map[string]report      // by path
	observations  map[string]observation // by path
	ownerSearches map[string]ownerSearch // by path
	unsynced      sets.Set[string]       // paths of the first scan that have not been synced yet
	pending       sets.Set[string]       // paths that are queued, or whose last step failed
	// dueAt has the time of the last change of each path that awaits a sync or the retry of one.
	dueAt map[string]time.Time
}

// New returns a reconciler.
func New(cfg Config) *Reconciler {
	return &Reconciler{
		cfg:           cfg,
		created:       time.Now(),
		reports:       map[string]report{},
		observations:  map[string]observation{},
		ownerSearches: map[string]ownerSearch{},
		pending:       sets.New[string](),
		dueAt:         map[string]time.Time{},
	}
}

type queue = workqueue.TypedRateLimitingInterface[string]

// A jitteredLimiter shortens each delay at random, so that nodes whose steps failed in the same API
// outage do not retry together.
type jitteredLimiter struct {
	workqueue.TypedRateLimiter[string]
}

func (l jitteredLimiter) When(path string) time.Duration {
	return retry.Jitter(l.TypedRateLimiter.When(path))
}

// Run blocks until ctx is done. The cache must have been populated and scanned.
func (r *Reconciler) Run(ctx context.Context) error {
	backoff := workqueue.NewTypedItemExponentialFailureRateLimiter[string](initialBackoff, r.cfg.Period)
	q := workqueue.NewTypedRateLimitingQueue[string](jitteredLimiter{backoff})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer q.ShutDown()
	defer r.setRunning(false)

	// A volume may have lost both its entry and its PV while the provisioner was down.
	for _, rec := range r.cfg.Ledger.Select(func(rec *lifecycle.Record) bool { return rec.Phase != lifecycle.PhaseClean }) {
		r.cfg.Cache.Touch(rec.Path)
	}
	r.enqueue(q)
	r.setRunning(true)
	for range workers {
		wg.Go(func() { r.work(ctx, q) })
	}

	r.warnAboutPods()
	var period time.Duration
	var resync <-chan time.Time
	for {
		if p := r.cfg.Cache.Scan().Settings.MinResyncPeriod.Duration; p != period {
			period = p
			resync = time.Tick(wait.Jitter(p, 1))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-r.cfg.Cache.Changed():
			r.enqueue(q)
		case <-resync:
			r.patchDenied.Store(false)
			r.claimsDenied.Store(false)
			r.cfg.Cache.TouchAll()
			r.warnAboutPods()
		}
	}
}

func (r *Reconciler) setRunning(running bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = running
	r.unsynced = r.pending.Clone()
}

func (r *Reconciler) enqueue(q queue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, path := range r.cfg.Cache.TakeChanged() {
		r.pending.Insert(path)
		r.dueAt[path] = time.Now()
		q.Forget(path)
		q.Add(path)
	}
}

func (r *Reconciler) work(ctx context.Context, q queue) {
	for {
		path, shutdown := q.Get()
		if shutdown || ctx.Err() != nil {
			return
		}
		dueAt := r.takeDueAt(path)
		out := r.sync(ctx, trigger{path: path, at: dueAt})
		if out.err != nil {
			r.restoreDueAt(path, dueAt)
		}
		if out.err != nil || out.poll {
			q.AddRateLimited(path)
		} else {
			q.Forget(path)
		}
		if out.err == nil && !out.retryAt.IsZero() {
			q.AddAfter(path, time.Until(out.retryAt))
		}
		q.Done(path)
	}
}

// takeDueAt returns when the sync of a path became due. That is now for a poll.
func (r *Reconciler) takeDueAt(path string) time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, ok := r.dueAt[path]
	delete(r.dueAt, path)
	if !ok {
		return time.Now()
	}
	return at
}

// restoreDueAt gives the retry of a failed sync the same due time, unless the path has changed again.
// The retry can then reuse the expensive scan that VerifyCache has begun since that time.
func (r *Reconciler) restoreDueAt(path string, at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, changed := r.dueAt[path]; !changed {
		r.dueAt[path] = at
	}
}

// Wipe requests the wipe of a volume that is held because of its data, or of a released one that
// cannot be identified. It returns once the request is persisted. It rejects any other volume, and
// one that was replaced since it was last reported.
func (r *Reconciler) Wipe(ctx context.Context, path string) error {
	reported, err := r.reportFor(path)
	if err != nil {
		return err
	}
	defer r.cfg.Cache.Touch(path)

	out := r.sync(ctx, trigger{path: path, at: time.Now(), wipe: &reported.Identity})
	if out.err != nil || out.State == lifecycle.StateCleaning {
		return out.err
	}
	err = fmt.Errorf("%q is not waiting to be wiped: its state is %q", path, out.State)
	if out.Reason != "" {
		err = fmt.Errorf("%w: %s", err, out.Explain())
	}
	return err
}

// reportFor returns the last report of the path that an operator's command names.
func (r *Reconciler) reportFor(path string) (report, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.running:
		return report{}, errNotRunning
	case r.reports[path].State == "":
		return report{}, fmt.Errorf("%q is not an entry of a discovery directory", path)
	}
	return r.reports[path], nil
}

var errNotRunning = errors.New("the provisioner has not read the API and the discovery directories yet")
