// Package collector deletes the local PersistentVolumes of deleted nodes, and the claims that are
// bound to them, so that their pods can start elsewhere.
//
// It watches volumes and the metadata of nodes, and never touches a disk. Its caches only select
// candidates: before any deletion it lists the nodes from the API server, and every deletion has
// the evaluated UID and resource version as preconditions.
//
// Run owns all state and persists none, so a restart resets every delay.
package collector

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config configures a Collector. All fields but Drivers, Resync, ClaimDelay and DryRun are required.
type Config struct {
	Client kubernetes.Interface
	// Metadata reads the metadata of nodes from the same API server as Client.
	Metadata metadata.Interface
	// Classes are the storage classes whose volumes may be deleted.
	Classes []string
	// Drivers are the CSI drivers whose volumes of those classes count as local volumes.
	Drivers Drivers
	// ClaimDelay is how long a node must remain absent before a claim is deleted, or a driver's finalizer is removed.
	ClaimDelay time.Duration
	// Interval is how often unbound volumes are deleted and failures are retried.
	Interval time.Duration
	// Resync is the node informer's resync period; zero means none.
	Resync time.Duration
	// Workers bounds the deletions in flight.
	Workers int
	// DryRun logs each deletion once and writes nothing, not even an event.
	DryRun     bool
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Collector deletes the volumes and claims of deleted nodes.
type Collector struct {
	cfg     Config
	metrics *metrics
}

// New returns a Collector and registers its metrics. It starts nothing.
func New(cfg Config) *Collector {
	return &Collector{cfg: cfg, metrics: newMetrics(cfg.Registerer)}
}

// An orphan is a volume whose node is gone, with the progress of its cleanup.
type orphan struct {
	pv     *localVolume
	due    time.Time // when the claim is to be deleted, or the finalizer to be removed
	warned bool      // the event on the claim was emitted
	failed bool      // the last step failed; retry at the next interval
	done   bool      // nothing is left to do for the target
}

// orphans are keyed by the UID of the object to delete.
type orphans map[types.UID]*orphan

// Run collects until ctx is done. It tolerates outages of the API server, and may be called again
// after it has returned.
func (c *Collector) Run(ctx context.Context) error {
	changed := notify.NewSignal()
	cached, err := c.newCaches(changed)
	if err != nil {
		return fmt.Errorf("watch nodes and volumes: %w", err)
	}
	var watches sync.WaitGroup
	defer watches.Wait()

	watches.Go(func() { cached.nodes.RunWithContext(ctx) })
	watches.Go(func() { c.watchVolumes(ctx, cached.volumes) })
	if !cache.WaitForCacheSync(ctx.Done(), cached.nodes.HasSynced, cached.volumes.hasSynced) {
		return nil
	}
	c.cfg.Log.Info("watching for deleted nodes")
	defer c.metrics.orphans.Set(0)

	interval := time.NewTicker(c.cfg.Interval)
	defer interval.Stop()
	var known orphans
	sweep := true
	for {
		now := time.Now()
		known = c.findOrphans(cached, known, now)
		c.advance(ctx, cached, known.ready(now, sweep))
		sweep = false
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		case <-known.nextDue(now):
		case <-interval.C:
			sweep = true
		}
	}
}

// findOrphans returns the orphans in the caches, carrying over their progress from before.
func (c *Collector) findOrphans(cached *caches, before orphans, now time.Time) orphans {
	lost := cached.volumes.lost(cached.nodeSet())
	found := orphans{}
	for _, pv := range lost {
		if pv.target == targetNone {
			continue
		}
		uid := pv.uid
		if pv.target == targetClaim {
			uid = pv.claimUID
		}
		o := before[uid]
		if o == nil || o.pv.target != pv.target {
			o = &orphan{due: now.Add(c.cfg.ClaimDelay)}
		}
		o.pv = pv
		found[uid] = o
	}
	c.metrics.orphans.Set(float64(len(lost)))
	return found
}

// ready returns the orphans whose next step is due. sweep is set at the start and once per
// Config.Interval. Only then are volumes deleted and failed steps retried.
func (all orphans) ready(now time.Time, sweep bool) []*orphan {
	mustWait := func(o *orphan) bool {
		switch {
		case o.done:
			return true
		case o.pv.target == targetFinalizer:
			return !sweep || now.Before(o.due)
		case o.failed, o.pv.target == targetVolume:
			return !sweep
		default:
			return o.warned && now.Before(o.due)
		}
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), mustWait)
}

// nextDue returns a channel that fires when the next claim is due to be deleted. It returns nil,
// which never fires, if no claim is due after now.
func (all orphans) nextDue(now time.Time) <-chan time.Time {
	var first time.Time
	for _, o := range all {
		isFirst := first.IsZero() || o.due.Before(first)
		if o.pv.target == targetClaim && o.due.After(now) && isFirst {
			first = o.due
		}
	}
	if first.IsZero() {
		return nil
	}
	return time.After(time.Until(first))
}

// advance executes the next step of each orphan whose node the API server confirms as deleted.
func (c *Collector) advance(ctx context.Context, cached *caches, ready []*orphan) {
	if len(ready) == 0 {
		return
	}
	for _, o := range ready {
		o.failed = true // cleared on success
	}

	live, err := c.liveNodes(ctx)
	if err != nil {
		c.warn(ctx, err)
		return
	}
	var workers errgroup.Group
	workers.SetLimit(c.cfg.Workers)
	for _, o := range ready {
		workers.Go(func() error {
			// Check the cache again: a node may return during a long batch.
			if live.lost(o.pv) && cached.nodeSet().lost(o.pv) {
				err := c.step(ctx, o)
				o.failed = err != nil
				c.warn(ctx, err)
			}
			return nil
		})
	}
	_ = workers.Wait() // each worker has logged its own error
}

// liveNodes lists the nodes with a consistent read. A stalled watch would make a new node's volumes
// look like orphans.
func (c *Collector) liveNodes(ctx context.Context) (nodeSet, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := c.cfg.Metadata.Resource(nodesResource).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nodeSet{}, fmt.Errorf("confirm that nodes are gone: %w", err)
	}
	nodes := make([]*metav1.PartialObjectMetadata, len(response.Items))
	for i := range response.Items {
		nodes[i] = &response.Items[i]
	}
	return newNodeSet(nodes), nil
}

func (c *Collector) warn(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		c.cfg.Log.Warn("cleanup will be retried", "err", err, "backoff", c.cfg.Interval)
	}
}
