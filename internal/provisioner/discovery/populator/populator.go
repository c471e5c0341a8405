// Package populator fills the volume cache from the API: the Node, the StorageClasses, and the
// local and hostPath PVs of this node.
//
// The API cannot select PVs by node, and an informer would cache all PVs of the cluster. So the
// list is read page by page and other nodes' PVs are dropped immediately: memory does not grow with
// the cluster.
package populator

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	v1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	pageSize       = 250
	requestTimeout = time.Minute
	initialBackoff = 100 * time.Millisecond
	maxBackoff     = 10 * time.Second
)

// A Populator keeps the API objects in a cache up to date.
type Populator struct {
	client   kubernetes.Interface
	nodeName string
	cache    *volumecache.Cache
	log      *slog.Logger
	synced   chan struct{} // closed by Run
}

// New returns a populator for the node of that name.
func New(client kubernetes.Interface, nodeName string, c *volumecache.Cache, log *slog.Logger) *Populator {
	return &Populator{client: client, nodeName: nodeName, cache: c, log: log, synced: make(chan struct{})}
}

// Synced is closed once the cache is complete for the first time.
func (p *Populator) Synced() <-chan struct{} { return p.synced }

// Run blocks until ctx is done. It waits for an unreachable API and for a Node that is not
// registered yet.
func (p *Populator) Run(ctx context.Context) error {
	if !p.retryUntilDone(ctx, p.readNode) {
		return nil
	}
	classes := storageinformers.NewStorageClassInformer(p.client, 0, nil)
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
	volumes := p.volumes(sync.OnceFunc(func() { close(listed) }))
	wg.Go(func() { volumes.Run(ctx) })
	select {
	case <-listed:
		if cache.WaitFor(ctx, "", handler.HasSyncedChecker()) {
			close(p.synced)
		}
	case <-ctx.Done():
	}
	return nil // once both goroutines have
}

// Once fills the cache without watching or retrying. It is an alternative to Run.
func (p *Populator) Once(ctx context.Context) error {
	if err := p.readNode(ctx); err != nil {
		return err
	}
	classes, err := p.client.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list StorageClasses: %w", err)
	}
	for i := range classes.Items {
		p.setClass(&classes.Items[i])
	}
	if err := p.volumes(func() {}).List(ctx); err != nil {
		return fmt.Errorf("list PersistentVolumes: %w", err)
	}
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
		p.log.Warn("cannot read from the API", "err", err, "backoff", backoff.Round(time.Millisecond))
		retry.Sleep(ctx, backoff)
	}
	return ctx.Err() == nil
}

func (p *Populator) readNode(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	node, err := p.client.CoreV1().Nodes().Get(ctx, p.nodeName, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get the Node: %w", err)
	}
	if node.Labels[v1.LabelHostname] == "" {
		return fmt.Errorf("node %q lacks the label %s, which ties volumes to it", node.Name, v1.LabelHostname)
	}
	p.cache.SetNode(node)
	return nil
}

func (p *Populator) setClass(obj any) {
	if sc, ok := obj.(*storagev1.StorageClass); ok {
		p.cache.SetStorageClass(sc.Name, sc)
	}
}

func (p *Populator) deleteClass(obj any) {
	if name, err := cache.DeletionHandlingObjectToName(obj); err == nil {
		p.cache.SetStorageClass(name.Name, nil)
	}
}

// volumes returns the loop that caches this node's PVs. It calls listed after each list.
func (p *Populator) volumes(listed func()) *listwatch.Loop[*v1.PersistentVolume] {
	return listwatch.New(listwatch.Config[*v1.PersistentVolume]{
		Source:   listwatch.Typed[*v1.PersistentVolume](p.client.CoreV1().PersistentVolumes()),
		PageSize: pageSize,
		Report: func(err error) {
			if err != nil {
				p.log.Warn("cannot watch PersistentVolumes", "err", err)
			}
		},
		Sink: &listwatch.Funcs[*v1.PersistentVolume]{
			Keep: func(pv *v1.PersistentVolume) bool {
				pv.ManagedFields = nil
				return localpv.Reaches(pv, p.cache.Node())
			},
			OnReplace: func(pvs []*v1.PersistentVolume) {
				p.cache.ReplacePVs(pvs)
				listed()
			},
			OnPut:    p.cache.SetPV,
			OnDelete: p.cache.DeletePV,
		},
	})
}
