package manager

import (
	"context"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/metadata/metadatainformer"
	"k8s.io/client-go/tools/cache"
)

// goneAfter is how long a resource must be absent before its informer stops. By then the garbage
// collector and the quota controller have seen that in discovery, and have dropped the informer.
const goneAfter = 3 * discoveryPeriod

// anyInformers provides an informer for every resource: with full objects for the built-in ones,
// and with metadata only for the others. Unlike upstream's factory, it stops the informer of a
// resource that was removed, which would otherwise retry for as long as the process runs. Its
// methods may be called concurrently.
type anyInformers struct {
	typed  informers.SharedInformerFactory
	client metadata.Interface

	mu     sync.Mutex // guards custom and the fields of its values
	custom map[schema.GroupVersionResource]*customInformer
}

type customInformer struct {
	informers.GenericInformer

	stop context.CancelFunc // nil until started
	// missingSince is when the resource was first found missing. ForResource resets it to zero.
	missingSince time.Time
	// version is the last resource version before the resource went missing.
	version string
}

func newAnyInformers(typed informers.SharedInformerFactory, client metadata.Interface) *anyInformers {
	return &anyInformers{typed: typed, client: client, custom: map[schema.GroupVersionResource]*customInformer{}}
}

// ForResource returns the shared informer of a resource.
func (f *anyInformers) ForResource(resource schema.GroupVersionResource) (informers.GenericInformer, error) {
	if informer, err := f.typed.ForResource(resource); err == nil {
		return informer, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if informer := f.custom[resource]; informer != nil {
		informer.missingSince = time.Time{}
		return informer, nil
	}

	indexers := cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc}
	informer := &customInformer{GenericInformer: metadatainformer.NewFilteredMetadataInformer(f.client, resource, metav1.NamespaceAll, 0, indexers, nil)}
	f.custom[resource] = informer
	return informer, informer.Informer().SetWatchErrorHandlerWithContext(func(ctx context.Context, r *cache.Reflector, err error) {
		if apierrors.IsNotFound(err) {
			f.onMissing(resource, informer, r.LastSyncResourceVersion())
			return
		}
		cache.DefaultWatchErrorHandler(ctx, r, err)
	})
}

// onMissing stops an informer once its resource has been missing for goneAfter. A new version shows
// that the resource was served in the meantime.
func (f *anyInformers) onMissing(resource schema.GroupVersionResource, informer *customInformer, version string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case informer.missingSince.IsZero() || informer.version != version:
		informer.missingSince = time.Now()
		informer.version = version
	case time.Since(informer.missingSince) >= goneAfter && f.custom[resource] == informer:
		informer.stop()
		delete(f.custom, resource)
	}
}

// Start starts the informers that are not running yet. They run until stop is closed at the latest.
func (f *anyInformers) Start(stop <-chan struct{}) {
	f.typed.Start(stop)
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, informer := range f.custom {
		if informer.stop == nil {
			ctx, cancel := context.WithCancel(wait.ContextForChannel(stop))
			informer.stop = cancel
			go informer.Informer().RunWithContext(ctx)
		}
	}
}

// Informer returns the garbage collector's informer of a resource that is in use, or nil. It may not have started yet.
func (m *Manager) Informer(resource schema.GroupVersionResource) cache.SharedIndexInformer {
	f := m.anyInformers
	if informer, err := f.typed.ForResource(resource); err == nil {
		return informer.Informer()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if informer := f.custom[resource]; informer != nil {
		return informer.Informer()
	}
	return nil
}
