// Package collector deletes the local PersistentVolumes of nodes that were deleted,
// and the claims that are bound to them, so that their pods can start elsewhere.
//
// It watches volumes and the metadata of nodes, and never touches a disk. Its caches
// only nominate: before it deletes anything it asks the API server for the nodes,
// and every deletion carries the UID and resource version that were judged.
//
// Run owns all state. None outlives it, so after a restart every delay starts over.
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
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// Config says what to collect. Every field but Resync, ClaimDelay and DryRun is required.
type Config struct {
	Client   kubernetes.Interface
	Metadata metadata.Interface // of the same API server, for nodes
	// Classes are the storage classes whose volumes may be deleted.
	Classes []string
	// ClaimDelay is how long a node must stay gone before a claim is deleted.
	ClaimDelay time.Duration
	// Interval is how often unbound volumes are deleted and failures are retried.
	Interval time.Duration
	// Resync is the informers' resync period; zero means none.
	Resync time.Duration
	// Workers bounds the deletions in flight.
	Workers int
	// DryRun logs each deletion once and writes nothing, not even an event.
	DryRun     bool
	Registerer prometheus.Registerer
	Log        *slog.Logger
}

// A Collector deletes what deleted nodes leave behind.
type Collector struct {
	cfg     Config
	metrics *metrics
}

// New returns a Collector and registers its metrics. It starts nothing.
func New(cfg Config) *Collector {
	return &Collector{cfg: cfg, metrics: newMetrics(cfg.Registerer)}
}

// An orphan is a volume whose node is gone, and how far its cleanup has come.
type orphan struct {
	pv     *v1.PersistentVolume
	target target
	due    time.Time // of a claim's deletion
	warned bool      // the claim has its event
	failed bool      // the last step did; the next waits for the interval
	done   bool
}

// orphans are keyed by the UID of the object to delete.
type orphans map[types.UID]*orphan

// Run collects until ctx is done. It outlasts any outage of the API server, and may
// be called again after it has returned.
func (c *Collector) Run(ctx context.Context) error {
	changed := notify.NewSignal()
	seen, err := c.newCaches(changed)
	if err != nil {
		return fmt.Errorf("watch nodes and volumes: %w", err)
	}
	var informers sync.WaitGroup
	defer informers.Wait()
	informers.Go(func() { seen.nodes.RunWithContext(ctx) })
	informers.Go(func() { seen.volumes.RunWithContext(ctx) })
	if !cache.WaitForCacheSync(ctx.Done(), seen.nodes.HasSynced, seen.volumes.HasSynced) {
		return nil
	}
	c.cfg.Log.Info("watching for deleted nodes")
	defer c.metrics.orphans.Set(0)

	interval := time.NewTicker(c.cfg.Interval)
	defer interval.Stop()
	var known orphans
	for sweep := true; ; {
		now := time.Now()
		known = c.survey(seen, known, now)
		c.advance(ctx, seen, known.ready(now, sweep))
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

// survey returns the orphans that the caches show, with the progress they had before.
func (c *Collector) survey(seen *caches, before orphans, now time.Time) orphans {
	nodes, found, count := seen.nodeSet(), orphans{}, 0
	for _, pv := range list[*v1.PersistentVolume](seen.volumes) {
		if pv.Spec.Local == nil || !slices.Contains(c.cfg.Classes, pv.Spec.StorageClassName) || !nodes.lost(pv) {
			continue
		}
		count++
		target, uid := targetOf(pv), pv.UID
		if target == nothing {
			continue
		}
		if target == theClaim {
			uid = pv.Spec.ClaimRef.UID
		}
		o := before[uid]
		if o == nil {
			o = &orphan{target: target, due: now.Add(c.cfg.ClaimDelay)}
		}
		o.pv, found[uid] = pv, o
	}
	c.metrics.orphans.Set(float64(count))
	return found
}

// ready returns the orphans that have a step to take. Volumes and retries wait
// for a sweep.
func (all orphans) ready(now time.Time, sweep bool) []*orphan {
	return slices.DeleteFunc(slices.Collect(maps.Values(all)), func(o *orphan) bool {
		switch {
		case o.done:
			return true
		case o.failed, o.target == theVolume:
			return !sweep
		default:
			return o.warned && now.Before(o.due)
		}
	})
}

// nextDue fires when the first delay after now runs out; never if there is none.
func (all orphans) nextDue(now time.Time) <-chan time.Time {
	var first time.Time
	for _, o := range all {
		if o.target == theClaim && o.due.After(now) && (first.IsZero() || o.due.Before(first)) {
			first = o.due
		}
	}
	if first.IsZero() {
		return nil
	}
	return time.After(time.Until(first))
}

// advance takes the next step of each orphan whose node the API server confirms as gone.
func (c *Collector) advance(ctx context.Context, seen *caches, ready []*orphan) {
	if len(ready) == 0 {
		return
	}
	for _, o := range ready {
		o.failed = true // until it has succeeded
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
			// The cache once more: a node may return while a long batch is worked off.
			if live.lost(o.pv) && seen.nodeSet().lost(o.pv) {
				err := c.step(ctx, o)
				o.failed = err != nil
				c.warn(ctx, err)
			}
			return nil
		})
	}
	_ = workers.Wait() // each has reported its own error
}

// liveNodes reads the nodes consistently. A watch that has stalled would show a new
// node's volumes as orphans.
func (c *Collector) liveNodes(ctx context.Context) (nodeSet, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answer, err := c.cfg.Metadata.Resource(nodesResource).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nodeSet{}, fmt.Errorf("confirm that nodes are gone: %w", err)
	}
	nodes := make([]*metav1.PartialObjectMetadata, len(answer.Items))
	for i := range answer.Items {
		nodes[i] = &answer.Items[i]
	}
	return newNodeSet(nodes), nil
}

func (c *Collector) warn(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		c.cfg.Log.Warn("cleanup will be retried", "err", err, "wait", c.cfg.Interval)
	}
}
