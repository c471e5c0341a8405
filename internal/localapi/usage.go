package localapi

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"sync"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/localapi/etcdstore"
)

// defaultKeys are the objects behind the Service "kubernetes". They always exist
// and need no controller, so they do not count as a use.
var defaultKeys = []string{
	etcdstore.KeyPrefix + "/services/specs/default/kubernetes",
	etcdstore.KeyPrefix + "/services/endpoints/default/kubernetes",
	etcdstore.KeyPrefix + "/endpointslices/default/kubernetes",
	etcdstore.KeyPrefix + "/servicecidrs/kubernetes",
}

// usage tracks which resources have objects, so that controllers and informers
// start only when they are needed. It observes the store rather than watching
// the API, because a watch per resource is the cost to be avoided. Its methods
// may be called concurrently.
type usage struct {
	store clientv3.KV

	mu       sync.Mutex                      // guards the fields below
	prefixes map[schema.GroupResource]string // key prefixes of the storages created so far
	// used says whether a resource has had an object. A resource has no entry until the store is queried
	// or an object is created.
	used   map[schema.GroupResource]bool
	writes map[schema.GroupResource]writeState
	// changed is closed and replaced when a resource comes into use.
	changed chan struct{}
}

// A writeState describes the writes of a resource since the server started.
type writeState struct {
	running int
	ended   uint64
	// revision is that of the last write that is known to have taken effect.
	revision int64
	// uncertain is set if a write has failed since, and may still take effect.
	uncertain bool
}

func newUsage(store clientv3.KV) *usage {
	return &usage{
		store: store, changed: make(chan struct{}),
		prefixes: map[schema.GroupResource]string{}, used: map[schema.GroupResource]bool{},
		writes: map[schema.GroupResource]writeState{},
	}
}

// track wraps store, so that it reports the writes of a resource to u. The resource's keys are below
// prefix.
func (u *usage) track(store kubernetes.Interface, resource schema.GroupResource, prefix string) kubernetes.Interface {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.prefixes[resource] = prefix
	return trackedStore{Interface: store, usage: u, resource: resource}
}

// inUse reports whether the resource has had an object since the server started.
func (u *usage) inUse(ctx context.Context, resource schema.GroupResource) (bool, error) {
	u.mu.Lock()
	used, known := u.used[resource]
	prefix, ok := u.prefixes[resource]
	u.mu.Unlock()
	if known {
		return used, nil
	}
	if !ok { // a custom resource, whose storage is created by the first request
		prefix = path.Join(etcdstore.KeyPrefix, resource.Group, resource.Resource)
	}

	// A resource has at most one of the defaultKeys, so two keys are enough.
	found, err := u.store.Get(ctx, prefix+"/", clientv3.WithPrefix(), clientv3.WithKeysOnly(), clientv3.WithLimit(2), clientv3.WithSerializable())
	if err != nil {
		return false, fmt.Errorf("check the store for %s: %w", resource, err)
	}

	u.mu.Lock()
	defer u.mu.Unlock()
	isUse := func(kv *mvccpb.KeyValue) bool { return !slices.Contains(defaultKeys, string(kv.Key)) }
	hasObjects := slices.ContainsFunc(found.Kvs, isUse)
	// A creation may have marked the resource as used since the query.
	u.used[resource] = u.used[resource] || hasObjects
	return u.used[resource], nil
}

// isEmptyUnlessUsed reports whether the store has a resource, and none of the defaultKeys is among its objects.
func (u *usage) isEmptyUnlessUsed(resource schema.GroupResource) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	prefix, isStored := u.prefixes[resource]
	return isStored && !slices.ContainsFunc(defaultKeys, func(key string) bool { return strings.HasPrefix(key, prefix+"/") })
}

// nextChange returns a channel that is closed when another resource comes into use.
func (u *usage) nextChange() <-chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.changed
}

func (u *usage) markUsed(resource schema.GroupResource) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.used[resource] {
		u.used[resource] = true
		close(u.changed)
		u.changed = make(chan struct{})
	}
}

// writeCount returns a number that changes after each write of one of the resource's objects.
func (u *usage) writeCount(resource schema.GroupResource) uint64 { return u.writeState(resource).ended }

func (u *usage) writeState(resource schema.GroupResource) writeState {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.writes[resource]
}

func (u *usage) beginWrite(resource schema.GroupResource) {
	u.mu.Lock()
	defer u.mu.Unlock()
	state := u.writes[resource]
	state.running++
	u.writes[resource] = state
}

func (u *usage) endWrite(resource schema.GroupResource, succeeded bool, revision int64, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	state := u.writes[resource]
	state.running--
	state.ended++
	if err != nil {
		state.uncertain = true
	} else if succeeded {
		state.revision = max(state.revision, revision)
		state.uncertain = false
	}
	u.writes[resource] = state
}

// trackedStore reports the writes of one resource.
type trackedStore struct {
	kubernetes.Interface

	usage    *usage
	resource schema.GroupResource
}

// OptimisticPut reports a creation before the write, because a write that
// returns an error may still be committed.
func (s trackedStore) OptimisticPut(ctx context.Context, key string, value []byte, expectedRevision int64, opts kubernetes.PutOptions) (kubernetes.PutResponse, error) {
	if expectedRevision == 0 && !slices.Contains(defaultKeys, key) {
		s.usage.markUsed(s.resource)
	}
	s.usage.beginWrite(s.resource)
	response, err := s.Interface.OptimisticPut(ctx, key, value, expectedRevision, opts)
	s.usage.endWrite(s.resource, response.Succeeded, response.Revision, err)
	return response, err
}

func (s trackedStore) OptimisticDelete(ctx context.Context, key string, expectedRevision int64, opts kubernetes.DeleteOptions) (kubernetes.DeleteResponse, error) {
	s.usage.beginWrite(s.resource)
	response, err := s.Interface.OptimisticDelete(ctx, key, expectedRevision, opts)
	s.usage.endWrite(s.resource, response.Succeeded, response.Revision, err)
	return response, err
}
