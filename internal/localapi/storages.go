package localapi

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path"
	"slices"
	"sync"
	"time"

	"go.etcd.io/etcd/client/v3/kubernetes"
	coordinationv1 "k8s.io/api/coordination/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagemigrationv1 "k8s.io/api/storagemigration/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/registry/generic"
	genericapiserver "k8s.io/apiserver/pkg/server"
	genericoptions "k8s.io/apiserver/pkg/server/options"
	serverstorage "k8s.io/apiserver/pkg/server/storage"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/etcd3"
	"k8s.io/apiserver/pkg/storage/storagebackend"
	"k8s.io/apiserver/pkg/storage/storagebackend/factory"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/kubeapiserver"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
	"github.com/holdfast-dev/holdfast/internal/localapi/leasestore"
)

// storages creates the storage of every resource on one in-process client of
// the store. Upstream's factory opens a connection per resource, with buffers
// and a dozen goroutines at either end.
//
// No resource has a watch cache. A cache is a second copy of every object and
// some twenty goroutines per resource, meant to shield an etcd from thousands
// of watchers. Here a resource has a few, and etcd is in this process.
type storages struct {
	options *genericoptions.EtcdOptions
	client  *kubernetes.Client
	lists   listLimiter
	leases  *leasestore.Store
	usage   *usage
	secrets value.Transformer // nil unless Secrets are encrypted

	mu sync.Mutex
	// open are the storages that were not destroyed yet. Upstream's providers also
	// create storages for resources that are not served, and never destroy those.
	open map[*resourceStorage]struct{} // guarded by mu
}

func newStorages(store *etcdstore.Store, secrets value.Transformer, writers *writers) *storages {
	options := genericoptions.NewEtcdOptions(storagebackend.NewDefaultConfig(etcdstore.KeyPrefix, nil))
	options.DefaultStorageMediaType = runtime.ContentTypeProtobuf
	options.EnableWatchCache = false
	options.StorageConfig.Transport.ServerList = []string{store.Endpoint()} // for health checks
	options.StorageConfig.CompactionInterval = 0                            // the store compacts itself
	// These two settings turn off the polling for metrics that are not scraped here.
	options.StorageConfig.CountMetricPollPeriod = 0
	options.StorageConfig.DBMetricPollInterval = 0

	client := store.Client()
	// Adds the store's latency to the trace of a slow request.
	client.KV = etcd3.NewETCDLatencyTracker(client.KV)
	shared := &kubernetes.Client{Client: client}
	lists := newListLimiter(store.Guard(countingStore{shared, writers}))
	shared.Kubernetes = lists
	return &storages{
		options: options, client: shared, lists: lists, usage: newUsage(client), secrets: secrets,
		leases: leasestore.New(shared, etcdstore.KeyPrefix+"/leases/"),
		open:   map[*resourceStorage]struct{}{},
	}
}

// configure sets up cfg to store the built-in resources.
func (s *storages) configure(cfg *genericapiserver.Config) (serverstorage.StorageFactory, error) {
	s.options.StorageConfig.Transport.TracerProvider = cfg.TracerProvider
	factoryConfig := kubeapiserver.NewStorageFactoryConfigEffectiveVersion(cfg.EffectiveVersion)
	factoryConfig.APIResourceConfig = cfg.MergedResourceConfig
	// Upstream stores these as beta versions for the sake of older servers. A later release could
	// not read them once those versions are removed.
	factoryConfig.ResourceEncodingOverrides = append(factoryConfig.ResourceEncodingOverrides,
		resourcev1.SchemeGroupVersion.WithResource("devicetaintrules"),
		storagemigrationv1.SchemeGroupVersion.WithResource("storageversionmigrations"),
	)
	storageFactory, err := factoryConfig.Complete(s.options).New()
	if err != nil {
		return nil, fmt.Errorf("configure the storage: %w", err)
	}

	if err := s.options.ApplyWithStorageFactoryTo(storageFactory, cfg); err != nil {
		return nil, fmt.Errorf("configure the storage: %w", err)
	}
	cfg.RESTOptionsGetter = restOptions{cfg.RESTOptionsGetter, s.newStorage}
	return storageFactory, nil
}

// withCodec returns the options of resources that are not built in, which are
// stored under GROUP/RESOURCE.
func (s *storages) withCodec(codec runtime.Codec) generic.RESTOptionsGetter {
	config := s.options.StorageConfig
	config.Codec = codec
	return restOptions{s.options.CreateRESTOptionsGetter(&genericoptions.SimpleStorageFactory{StorageConfig: config}, nil), s.newStorage}
}

// restOptions replaces the function that creates a resource's storage.
type restOptions struct {
	getter    generic.RESTOptionsGetter
	decorator generic.StorageDecorator
}

func (o restOptions) GetRESTOptions(resource schema.GroupResource, example runtime.Object) (generic.RESTOptions, error) {
	options, err := o.getter.GetRESTOptions(resource, example)
	options.Decorator = o.decorator
	return options, err
}

// newStorage is a generic.StorageDecorator.
func (s *storages) newStorage(
	cfg *storagebackend.ConfigForResource, prefix string, _ func(runtime.Object) (string, error),
	newObject, newList func() runtime.Object, _ storage.AttrFunc, _ storage.IndexerFuncs, _ *cache.Indexers,
) (storage.Interface, factory.DestroyFunc, error) {
	transformer := cfg.Transformer
	if s.secrets != nil && cfg.GroupResource == (schema.GroupResource{Resource: "secrets"}) {
		transformer = s.secrets
	}
	if transformer == nil {
		transformer = identity.NewEncryptCheckTransformer()
	}
	versioner := storage.APIObjectVersioner{}
	backend := s.client
	if cfg.GroupResource == coordinationv1.Resource("leases") {
		backend = s.leases.Client()
	}
	client := &kubernetes.Client{Client: backend.Client}
	client.Kubernetes = s.usage.track(backend.Kubernetes, cfg.GroupResource, path.Join(cfg.Prefix, prefix))
	// Only a watch cache would consult the compactor.
	raw, err := etcd3.New(client, nil, cfg.Codec, newObject, newList, cfg.Prefix, prefix, cfg.GroupResource,
		transformer, cfg.LeaseManagerConfig, etcd3.NewDefaultDecoder(cfg.Codec, versioner), versioner)
	if err != nil {
		return nil, nil, fmt.Errorf("create the storage of %s: %w", cfg.GroupResource, err)
	}

	alive, cancel := context.WithCancel(client.Ctx())
	r := &resourceStorage{
		Interface: raw, resource: cfg.GroupResource,
		afterDestroy: func(f func()) func() bool { return context.AfterFunc(alive, f) },
	}
	r.destroy = sync.OnceFunc(func() { // subresources share a storage, and each destroys it
		cancel()
		raw.Close()
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, r)
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.open[r] = struct{}{}
	return r, r.destroy, nil
}

// flushTimeout keeps a stalled disk from delaying a stop.
const flushTimeout = 2 * time.Second

// flush saves the renewals of Leases, even if ctx is done. A failure loses no more than a crash would.
func (s *storages) flush(ctx context.Context, log *slog.Logger) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushTimeout)
	defer cancel()
	if err := s.leases.Flush(ctx); err != nil {
		log.Warn("cannot save the renewals of Leases", "err", err)
	}
}

// close destroys every storage and closes the client.
func (s *storages) close() error {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, r := range open {
		r.destroy()
	}
	// Close returns the error of the client's own canceled context.
	if err := s.client.Close(); !errors.Is(err, s.client.Ctx().Err()) {
		return fmt.Errorf("close the store's client: %w", err)
	}
	return nil
}

// A resourceStorage ends its watches when it is destroyed, as a watch cache
// would. The storage of a custom resource is replaced when its definition
// changes, and a surviving watch would continue to prune objects by the old schema.
type resourceStorage struct {
	storage.Interface

	resource schema.GroupResource
	destroy  factory.DestroyFunc
	// afterDestroy is like [context.AfterFunc]: it arranges to call a function once the storage is
	// destroyed.
	afterDestroy func(func()) (stop func() bool)
}

func (r *resourceStorage) Watch(ctx context.Context, key string, opts storage.ListOptions) (watch.Interface, error) {
	ctx, cancel := context.WithCancel(ctx)
	stop := r.afterDestroy(cancel)
	context.AfterFunc(ctx, func() { stop() })
	return watchWithBookmarks(ctx, r.Interface, key, opts)
}
