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
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	storageinformers "k8s.io/client-go/informers/storage/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/volumecache"
	"github.com/holdfast-dev/holdfast/internal/provisioner/localpv"
)

const (
	pageSize       = 250
	requestTimeout = time.Minute
	watchTimeout   = 5 * time.Minute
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

	var version string
	list := func(ctx context.Context) (err error) {
		version, err = p.list(ctx)
		return err
	}
	if !p.retryUntilDone(ctx, list) || !cache.WaitFor(ctx, "", handler.HasSyncedChecker()) {
		return nil
	}
	close(p.synced)
	follow := func(ctx context.Context) (err error) {
		if version == "" {
			return list(ctx)
		}
		version, err = p.watch(ctx, version)
		return err
	}
	for p.retryUntilDone(ctx, follow) {
		retry.Sleep(ctx, initialBackoff) // in case the server ends every watch at once
	}
	return nil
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
	_, err = p.list(ctx)
	return err
}

// retryUntilDone calls attempt until it succeeds, and returns false if ctx is done first.
func (p *Populator) retryUntilDone(ctx context.Context, attempt func(context.Context) error) bool {
	for failures := 1; ctx.Err() == nil; failures++ {
		err := attempt(ctx)
		if err == nil || ctx.Err() != nil {
			break
		}
		backoff := wait.Jitter(retry.Backoff(failures, initialBackoff, maxBackoff), 0.2)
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

// list replaces the cached PVs and returns the resource version to watch from.
func (p *Populator) list(ctx context.Context) (string, error) {
	var local []*v1.PersistentVolume
	options := metav1.ListOptions{Limit: pageSize}
	for {
		pageCtx, cancel := context.WithTimeout(ctx, requestTimeout)
		page, err := p.client.CoreV1().PersistentVolumes().List(pageCtx, options)
		cancel()
		if err != nil {
			return "", fmt.Errorf("list PersistentVolumes: %w", err)
		}
		for i := range page.Items {
			if pv := &page.Items[i]; localpv.Reaches(pv, p.cache.Node()) {
				pv.ManagedFields = nil
				local = append(local, pv.DeepCopy()) // a pointer into the page would pin all of it
			}
		}
		if options.Continue = page.Continue; options.Continue == "" {
			p.cache.ReplacePVs(local)
			return page.ResourceVersion, nil
		}
	}
}

// watch applies changes until the server ends the watch. It returns the resource version to resume
// from, which is empty if a relist is needed.
func (p *Populator) watch(ctx context.Context, version string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, watchTimeout+requestTimeout)
	defer cancel()
	w, err := p.client.CoreV1().PersistentVolumes().Watch(ctx, metav1.ListOptions{
		ResourceVersion: version, AllowWatchBookmarks: true, TimeoutSeconds: new(int64(watchTimeout.Seconds())),
	})
	if err != nil {
		return afterError(version, err)
	}
	defer w.Stop()
	defer context.AfterFunc(ctx, w.Stop)()
	for event := range w.ResultChan() {
		pv, ok := event.Object.(*v1.PersistentVolume)
		if !ok {
			return afterError(version, apierrors.FromObject(event.Object))
		}
		version, pv.ManagedFields = pv.ResourceVersion, nil
		switch {
		case !localpv.Reaches(pv, p.cache.Node()): // bookmarks too
		case event.Type == watch.Deleted:
			p.cache.DeletePV(pv)
		default:
			p.cache.SetPV(pv)
		}
	}
	return version, nil
}

// afterError retains the resource version if possible: only a watch delivers the final state of a
// deleted PV.
func afterError(version string, err error) (string, error) {
	if apierrors.IsResourceExpired(err) || apierrors.IsGone(err) || apierrors.HasStatusCause(err, metav1.CauseTypeResourceVersionTooLarge) {
		return "", nil
	}
	return version, fmt.Errorf("watch PersistentVolumes: %w", err)
}
