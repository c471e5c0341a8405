package collector

import (
	"maps"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/informer"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

var nodesResource = v1.SchemeGroupVersion.WithResource("nodes")

// caches contains the informers.
type caches struct {
	nodes, volumes cache.SharedIndexInformer
}

// newCaches returns informers that notify changed when a node is added, deleted, relabelled or
// resynced. Changes of volumes are handled at the next interval.
func (c *Collector) newCaches(changed notify.Signal) (*caches, error) {
	cached := &caches{
		nodes:   informer.New(c.cfg.Metadata, c.cfg.Metadata.Resource(nodesResource), &metav1.PartialObjectMetadata{}, informer.Options{Resync: c.cfg.Resync}),
		volumes: informer.New(c.cfg.Client, c.cfg.Client.CoreV1().PersistentVolumes(), &v1.PersistentVolume{}, informer.Options{Resync: c.cfg.Resync}),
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
	if err := cached.volumes.SetTransform(trim); err != nil {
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
	return newNodeSet(list[*metav1.PartialObjectMetadata](c.nodes))
}

func list[T any](source cache.SharedIndexInformer) []T {
	objects := source.GetStore().List()
	typed := make([]T, len(objects))
	for i, object := range objects {
		typed[i] = object.(T)
	}
	return typed
}
