package collector

import (
	"context"
	"maps"
	"slices"
	"sync"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/informer"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
	"github.com/holdfast-dev/holdfast/internal/provisioner/discovery/pvscan"
)

var nodesResource = v1.SchemeGroupVersion.WithResource("nodes")

// caches contains the last observed nodes and volumes.
type caches struct {
	nodes   cache.SharedIndexInformer
	volumes *volumeCache
}

// newCaches returns caches that notify changed when a node is added, deleted, relabelled or
// resynced. Changes of volumes are handled at the next interval.
func (c *Collector) newCaches(changed notify.Signal) (*caches, error) {
	cached := &caches{
		nodes:   informer.New(c.cfg.Metadata, c.cfg.Metadata.Resource(nodesResource), &metav1.PartialObjectMetadata{}, informer.Options{Resync: c.cfg.Resync}),
		volumes: &volumeCache{classes: c.cfg.Classes, drivers: c.cfg.Drivers, byName: map[string]cachedVolume{}},
	}
	_, err := cached.nodes.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(any) { changed.Notify() },
		DeleteFunc: func(any) { changed.Notify() },
		UpdateFunc: func(before, after any) {
			isResync := before == after // A resync delivers the same pointer twice.
			if isResync || !maps.Equal(before.(metav1.Object).GetLabels(), after.(metav1.Object).GetLabels()) {
				changed.Notify()
			}
		},
	})
	if err != nil {
		return nil, err
	}

	if err := cached.nodes.SetTransform(trim); err != nil {
		return nil, err
	}
	return cached, nil
}

// trim drops the managed fields, which are the bulk of an object and which no decision reads.
func trim(object any) (any, error) {
	if o, ok := object.(metav1.Object); ok {
		o.SetManagedFields(nil)
	}
	return object, nil
}

func (c *caches) nodeSet() nodeSet {
	objects := c.nodes.GetStore().List()
	nodes := make([]*metav1.PartialObjectMetadata, len(objects))
	for i, object := range objects {
		nodes[i] = object.(*metav1.PartialObjectMetadata)
	}
	return newNodeSet(nodes)
}

// watchVolumes fills volumes until ctx is done.
func (c *Collector) watchVolumes(ctx context.Context, volumes *volumeCache) {
	cfg := pvscan.LoopConfig(c.cfg.Client, volumes)
	cfg.Backoff = listwatch.ClusterBackoff
	cfg.Report = func(err error) {
		if err != nil {
			c.cfg.Log.Warn("cannot watch PersistentVolumes", "err", err)
		}
	}
	listwatch.New(cfg).Run(ctx)
}

// A volumeCache is a [listwatch.Sink] for the local and CSI volumes of some storage classes. Unlike an
// informer, it never holds a whole list, nor a second copy of itself during a list.
type volumeCache struct {
	classes []string
	drivers Drivers

	mu     sync.Mutex // guards the fields below
	byName map[string]cachedVolume
	lists  int  // how many lists have begun
	synced bool // a list has been completed
}

type cachedVolume struct {
	volume *localVolume
	list   int // volumeCache.lists when the volume was last seen
}

func (c *volumeCache) BeginList() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lists++
}

func (c *volumeCache) EndList() {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.byName, func(_ string, v cachedVolume) bool { return v.list != c.lists })
	c.synced = true
}

func (c *volumeCache) Put(pv *v1.PersistentVolume) {
	driver, ok := c.drivers.driverOf(pv)
	if !ok || !slices.Contains(c.classes, pv.Spec.StorageClassName) {
		c.Delete(pv) // An operator may have changed its class.
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.byName[pv.Name] = cachedVolume{newLocalVolume(pv, driver), c.lists}
}

func (c *volumeCache) Delete(pv *v1.PersistentVolume) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.byName, pv.Name)
}

func (c *volumeCache) hasSynced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.synced
}

// lost returns the volumes whose node is not among nodes.
func (c *volumeCache) lost(nodes nodeSet) []*localVolume {
	c.mu.Lock()
	defer c.mu.Unlock()
	var lost []*localVolume
	for _, cached := range c.byName {
		if nodes.lost(cached.volume) {
			lost = append(lost, cached.volume)
		}
	}
	return lost
}
