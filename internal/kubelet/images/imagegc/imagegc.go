// Package imagegc garbage collects unused images: those unused for longer than a maximum age and,
// when the image filesystem is too full, the least recently used ones until enough space is free.
//
// An image is retained if a running or exited container uses it, if a desired pod references it (so
// that the pod can restart without a registry), if it is the sandbox image, or if the runtime has
// pinned it. Nothing is removed until the desired pods are known. As in the upstream kubelet, last
// use is tracked only since startup, with a resolution of one period.
//
// An image is idle if no pod uses it now, but one will: for example that of a CronJob between its runs. Only a
// standalone node knows that; see [Collector.SetUsers]. An idle image is removed only to prevent an eviction.
//
// Goroutines: Run collects on a timer and starts no others. DeleteUnused and DeleteIdle run in their caller's
// goroutine and are serialized with Run.
package imagegc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/tools/record"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

// runtime is the container runtime. It must be safe for concurrent use.
type runtime interface {
	Images(ctx context.Context) ([]*runtimeapi.Image, error)
	// UsedImages returns the IDs and names of the images that containers use.
	UsedImages(ctx context.Context) ([]string, error)
	// SandboxImage returns the sandbox (pause) image, or "" if it is unknown.
	SandboxImage(ctx context.Context) (string, error)
	RemoveImage(ctx context.Context, ref string) error
}

// Config configures a Collector. Fields are required unless noted otherwise.
type Config struct {
	Policy  Policy // the zero value means DefaultPolicy
	Runtime runtime
	// Space returns the capacity and free space of the image filesystem.
	Space func(ctx context.Context) (Space, error)
	// DesiredImages returns the images that desired pods reference. known is false until every pod
	// source has synced, and until then nothing is removed.
	DesiredImages func() (names []string, known bool)
	Events        record.EventRecorder
	Node          *v1.ObjectReference // the object of events
	Metrics       prometheus.Registerer
	Log           *slog.Logger

	// Listed is called on each scan with the images present at that time, before any is removed.
	// Optional.
	Listed func(images []*runtimeapi.Image, at time.Time)

	Period time.Duration // interval between collections; default 5m, as upstream
}

// A Collector garbage collects images.
type Collector struct {
	cfg   Config
	users Users // may be nil

	// sem is a lock whose wait can be canceled. It contains one token while no collection runs, and
	// guards records.
	sem     chan struct{}
	records map[string]history // by image ID
	removed *prometheus.CounterVec

	mu struct {
		sync.Mutex
		err error // set after two consecutive failures
	}
}

// Values of the metric's reason label.
const (
	byAge   = "age"
	bySpace = "space"
)

// New returns a Collector. Call Run to start it.
func New(cfg Config) *Collector {
	if cfg.Policy == (Policy{}) {
		cfg.Policy = DefaultPolicy()
	}
	cfg.Period = cmp.Or(cfg.Period, 5*time.Minute)
	if cfg.Listed == nil {
		cfg.Listed = func([]*runtimeapi.Image, time.Time) {}
	}
	c := &Collector{
		cfg: cfg,
		sem: make(chan struct{}, 1),
		removed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "kubelet_image_garbage_collected_total",
			Help: "Images removed because they were unused for too long (age) or to free disk space (space).",
		}, []string{"reason"}),
	}
	c.sem <- struct{}{}
	cfg.Metrics.MustRegister(c.removed)
	return c
}

// Users returns a function that reports whether a workload needs an image, given the image's ID, tags and
// digests. It returns [ErrNotSynced] until it knows the workloads.
type Users func(ctx context.Context) (hasUser func(refs []string) bool, err error)

// SetUsers makes the Collector keep idle images. It must be called before Run. users is called only when there is an
// image to remove.
func (c *Collector) SetUsers(users Users) { c.users = users }

// ErrNotSynced is returned when images cannot be collected because the desired pods are not known
// yet.
var ErrNotSynced = errors.New("pod sources have not synced yet")

// errTooFull is returned when the removal of all unused images frees too little space.
var errTooFull = errors.New("the image filesystem is too full")

// syncRetryInterval is the delay before a retry after ErrNotSynced.
const syncRetryInterval = time.Second

// Run collects immediately and then once per period, until ctx is done.
func (c *Collector) Run(ctx context.Context) error {
	failing := false
	for {
		wait := c.cfg.Period
		err := c.collect(ctx)
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, ErrNotSynced):
			wait = syncRetryInterval
		case err == nil && failing:
			c.cfg.Log.Info("image garbage collection recovered")
			c.setErr(nil)
			failing = false
		case err != nil && failing: // a single failure may be just a runtime restart
			c.cfg.Log.Error("image garbage collection failed repeatedly", "err", err)
			c.cfg.Events.Event(c.cfg.Node, v1.EventTypeWarning, reason.ImageGCFailed, err.Error())
			c.setErr(err)
		case err != nil:
			c.cfg.Log.Warn("image garbage collection failed; retrying", "err", err, "backoff", wait)
			failing = true
		}
		if !c.sleep(ctx, wait, errors.Is(c.Err(), errTooFull)) {
			return nil
		}
	}
}

// spaceCheckInterval is how often the filesystem is read while Err says that it is too full.
const spaceCheckInterval = 20 * time.Second

// sleep waits for the next collection, and reports false if ctx is done first. With untilFree, it returns as soon
// as the filesystem has enough space, so that the error does not outlive its cause.
func (c *Collector) sleep(ctx context.Context, wait time.Duration, untilFree bool) bool {
	for ; untilFree && wait > spaceCheckInterval; wait -= spaceCheckInterval {
		if !retry.Sleep(ctx, spaceCheckInterval) {
			return false
		}
		if space, err := c.cfg.Space(ctx); err == nil && space.Capacity > 0 && c.cfg.Policy.excess(space) == 0 {
			return true
		}
	}
	return retry.Sleep(ctx, wait)
}

// Err returns the last error once collection has failed, or freed too little space, twice in a row.
// Otherwise it returns nil.
func (c *Collector) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.err
}

func (c *Collector) setErr(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.err = err
}

// DeleteUnused removes every unused image older than the policy's minimum age, regardless of free
// space. It may be called concurrently with Run.
func (c *Collector) DeleteUnused(ctx context.Context) error {
	release, err := c.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	now := time.Now()
	candidates, err := c.scan(ctx, now)
	if err != nil {
		return err
	}
	_, err = c.freeUnused(ctx, removable(candidates, c.cfg.Policy.MinAge, now), math.MaxInt64, bySpace)
	return err
}

// DeleteIdle removes the least recently used image that DeleteUnused leaves, and reports whether it has removed one.
// It works even if the users of images are unknown. It may be called concurrently with Run.
func (c *Collector) DeleteIdle(ctx context.Context) (removed bool, err error) {
	if c.users == nil {
		return false, nil
	}
	release, err := c.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	now := time.Now()
	candidates, err := c.scan(ctx, now)
	if err != nil {
		return false, err
	}
	freed, err := c.free(ctx, removable(candidates, c.cfg.Policy.MinAge, now), 1, bySpace)
	return freed > 0, err
}

// acquire waits until no other collection runs.
func (c *Collector) acquire(ctx context.Context) (release func(), err error) {
	select {
	case <-c.sem:
		return func() { c.sem <- struct{}{} }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// collect removes images first by age and then by disk usage.
func (c *Collector) collect(ctx context.Context) error {
	release, err := c.acquire(ctx)
	if err != nil {
		return err
	}
	defer release()
	now := time.Now()
	candidates, err := c.scan(ctx, now)
	if err != nil || c.cfg.Policy.disabled() {
		return err
	}
	old, candidates := tooOld(candidates, c.cfg.Policy.MaxAge, now)
	if _, err := c.freeUnused(ctx, old, math.MaxInt64, byAge); err != nil {
		return fmt.Errorf("remove images unused for %v: %w", c.cfg.Policy.MaxAge, err)
	}
	return c.freeSpace(ctx, candidates, now)
}

// freeSpace removes images if disk usage has reached the policy's high threshold.
func (c *Collector) freeSpace(ctx context.Context, candidates []candidate, now time.Time) error {
	space, err := c.cfg.Space(ctx)
	if err != nil {
		return fmt.Errorf("read the image filesystem: %w", err)
	}
	if space.Capacity <= 0 {
		err := errors.New("invalid capacity 0 on image filesystem")
		c.cfg.Events.Event(c.cfg.Node, v1.EventTypeWarning, reason.InvalidDiskCapacity, err.Error())
		return err
	}

	excess := c.cfg.Policy.excess(space)
	if excess == 0 {
		return nil
	}
	freed, err := c.freeUnused(ctx, removable(candidates, c.cfg.Policy.MinAge, now), excess, bySpace)
	if err != nil {
		return fmt.Errorf("free space on the image filesystem: freed %d of %d bytes: %w", freed, excess, err)
	}
	if freed < excess {
		err := fmt.Errorf("%w (%d%% of %s used): removing all unused images freed %s of the %s needed; "+
			"check what fills it: images in use, logs, volumes or other data",
			errTooFull, space.usedPercent(), bytesText(space.Capacity), bytesText(freed), bytesText(excess))
		c.cfg.Events.Event(c.cfg.Node, v1.EventTypeWarning, reason.FreeDiskSpaceFailed, err.Error())
		return err
	}
	return nil
}

// scan updates the records and returns the unused images. The caller must have called acquire.
func (c *Collector) scan(ctx context.Context, now time.Time) ([]candidate, error) {
	desired, known := c.cfg.DesiredImages()
	if !known {
		return nil, ErrNotSynced
	}
	images, err := c.cfg.Runtime.Images(ctx)
	if err != nil {
		return nil, err
	}

	c.cfg.Listed(images, now)
	used, err := c.cfg.Runtime.UsedImages(ctx)
	if err != nil {
		return nil, err
	}

	sandbox, err := c.cfg.Runtime.SandboxImage(ctx)
	if err != nil {
		return nil, err
	}
	retained := sets.New[string]()
	for _, ref := range slices.Concat(used, desired, []string{sandbox}) {
		if ref != "" {
			retained.Insert(names(ref)...)
		}
	}

	var candidates []candidate
	c.records, candidates = survey(c.records, view{images: images, retained: retained, at: now})
	return candidates, nil
}

// freeUnused is like free, but keeps the idle images.
func (c *Collector) freeUnused(ctx context.Context, candidates []candidate, bytes int64, why string) (freed int64, err error) {
	if c.users == nil || len(candidates) == 0 {
		return c.free(ctx, candidates, bytes, why)
	}
	hasUser, err := c.users(ctx)
	if err != nil {
		return 0, fmt.Errorf("check which images workloads use: %w", err)
	}
	unused := slices.DeleteFunc(slices.Clone(candidates), func(image candidate) bool { return hasUser(image.refs) })
	return c.free(ctx, unused, bytes, why)
}

// free removes images until the given number of bytes is freed. It continues past images that
// cannot be removed.
func (c *Collector) free(ctx context.Context, candidates []candidate, bytes int64, why string) (freed int64, err error) {
	var errs []error
	for _, image := range candidates {
		if freed >= bytes || ctx.Err() != nil {
			break
		}
		if err := c.cfg.Runtime.RemoveImage(ctx, image.id); err != nil {
			errs = append(errs, err)
			continue
		}
		c.cfg.Log.Info("removed unused image", "image", image.id, "bytes", image.size, "reason", why)
		delete(c.records, image.id)
		c.removed.WithLabelValues(why).Inc()
		freed += image.size
	}
	errs = append(errs, ctx.Err())
	return freed, errors.Join(errs...)
}

// bytesText formats a byte count for messages.
func bytesText(n int64) string {
	const gibi = 1 << 30
	if n < gibi {
		return fmt.Sprintf("%.0f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/gibi)
}
