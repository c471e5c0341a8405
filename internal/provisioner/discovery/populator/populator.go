// Package populator fills the volume cache from the API: the Node, the StorageClasses, and the
// local and hostPath PVs of this node.
//
// In a cluster, the server omits the PVs that have another node's labels; see
// [localpv.NodeSelector]. The remaining PVs are streamed, and those that cannot be used on this node
// are dropped at once, so memory does not grow with the cluster.
//
// A PV of this node has another node's labels if the node was renamed, or if a user copied the PV.
// [Populator.Verify] looks for such a hidden PV. Once one is known, the populator watches all PVs
// until it stops. The populator of the node whose labels were copied receives the PV at once, and
// removes the labels if it has the permission.
//
// Run starts one goroutine each for the StorageClasses, the PVs, the removal of labels, and the
// scans of Verify and of ListPVs.
package populator

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/pvscan"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	requestTimeout = time.Minute
	initialBackoff = 100 * time.Millisecond
	maxBackoff     = 10 * time.Second
)

// Config configures a Populator.
type Config struct {
	Client   kubernetes.Interface
	NodeName string
	// SingleNode indicates that the cluster has no other node, so there are no PVs to omit.
	SingleNode bool
	Cache      *volumecache.Cache
	Log        *slog.Logger
}

// A Populator keeps the API objects in a cache up to date.
type Populator struct {
	// latestNode is the Node as of the last scan of all PVs, or nil. The cache has that of the start.
	latestNode atomic.Pointer[v1.Node]

	cfg    Config
	synced chan struct{} // closed by Run

	hidden     *pvscan.Shared            // finds the PVs of this node that the selector omits
	unselect   notify.Signal             // ends the watch that has a selector
	unselected atomic.Pointer[time.Time] // when the cache first had all PVs; nil until then

	all         *pvscan.Shared // finds all PVs of this node
	watch       watchState
	mislabelled *pvQueue // PVs of other nodes that have this node's labels
}

// New returns a populator. It starts nothing.
func New(cfg Config) *Populator {
	p := &Populator{cfg: cfg, synced: make(chan struct{}), unselect: notify.NewSignal(), mislabelled: newPVQueue()}
	p.all = pvscan.NewShared(cfg.Client, pvscan.Filter{Keep: p.reachesNow})
	p.hidden = pvscan.NewShared(cfg.Client, pvscan.Filter{Selector: localpv.LabelledSelector, Keep: p.isHidden})
	return p
}

// Synced is closed once the cache is complete for the first time.
func (p *Populator) Synced() <-chan struct{} { return p.synced }

// Run blocks until ctx is done. It waits for an unreachable API and for a Node that is not
// registered yet.
func (p *Populator) Run(ctx context.Context) error {
	if !p.retryUntilDone(ctx, p.readNode) {
		return nil
	}
	classes := storageinformers.NewStorageClassInformer(p.cfg.Client, 0, nil)
	handler, err := classes.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    p.setClass,
		UpdateFunc: func(_, obj any) { p.setClass(obj) },
		DeleteFunc: p.deleteClass,
	})
	if err != nil {
		return fmt.Errorf("watch StorageClasses: %w", err)
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { classes.RunWithContext(ctx) })

	listed := make(chan struct{})
	wg.Go(func() { p.followVolumes(ctx, sync.OnceFunc(func() { close(listed) })) })
	wg.Go(func() { p.hidden.Run(ctx) })
	wg.Go(func() { p.all.Run(ctx) })
	wg.Go(func() { p.unlabelCopies(ctx) })
	select {
	case <-listed:
		if cache.WaitFor(ctx, "", handler.HasSyncedChecker()) {
			close(p.synced)
		}
	case <-ctx.Done():
	}
	return nil // once the goroutines have
}

// Once fills the cache without watching or retrying. It is an alternative to Run.
func (p *Populator) Once(ctx context.Context) error {
	if err := p.readNode(ctx); err != nil {
		return err
	}
	classes, err := p.cfg.Client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list StorageClasses: %w", err)
	}
	for i := range classes.Items {
		p.setClass(&classes.Items[i])
	}
	pvs, err := pvscan.Filter{Keep: p.reaches}.List(ctx, p.cfg.Client)
	if err != nil {
		return err
	}
	p.cfg.Cache.ReplacePVs(pvs)
	return nil
}

// retryUntilDone calls attempt until it succeeds, and returns false if ctx is done first.
func (p *Populator) retryUntilDone(ctx context.Context, attempt func(context.Context) error) bool {
	for failures := 1; ctx.Err() == nil; failures++ {
		err := attempt(ctx)
		if err == nil || ctx.Err() != nil {
			break
		}
		backoff := retry.JitteredBackoff(failures, initialBackoff, maxBackoff)
		p.cfg.Log.Warn("API request failed", "err", err, "backoff", backoff.Round(time.Millisecond))
		retry.Sleep(ctx, backoff)
	}
	return ctx.Err() == nil
}

func (p *Populator) readNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := p.cfg.Client.CoreV1().Nodes().Get(ctx, p.cfg.NodeName, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get the Node: %w", err)
	}
	if node.Labels[v1.LabelHostname] == "" {
		return fmt.Errorf("node %q lacks the label %s, which ties volumes to it", node.Name, v1.LabelHostname)
	}
	p.cfg.Cache.SetNode(node)
	return nil
}

func (p *Populator) setClass(obj any) {
	if sc, ok := obj.(*storagev1.StorageClass); ok {
		p.cfg.Cache.SetStorageClass(sc.Name, sc)
	}
}

func (p *Populator) deleteClass(obj any) {
	if name, err := cache.DeletionHandlingObjectToName(obj); err == nil {
		p.cfg.Cache.SetStorageClass(name.Name, nil)
	}
}
