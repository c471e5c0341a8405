// Package customstatus reads the conditions of custom resources for the node's list of problems.
//
// It reads their JSON from the store, because the API would load the schema of each definition to
// serve them. A resource is read again only after one of its objects was written, so an idle node
// reads nothing.
package customstatus

import (
	"context"
	"fmt"
	"path"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// pageSize is the number of objects that are in memory at once.
const pageSize = 50

// A Reader is safe for concurrent use.
type Reader struct {
	store      clientv3.KV
	prefix     string
	writeCount func(schema.GroupResource) uint64

	mu   sync.Mutex
	last map[schema.GroupResource]reading
}

// A reading is the cached result for one resource. It is valid while the resource's write count equals
// writes.
type reading struct {
	writes    uint64
	resources []Resource
}

// NewReader returns a Reader of the keys below prefix. writeCount must change after each write of an
// object of a resource.
func NewReader(store clientv3.KV, prefix string, writeCount func(schema.GroupResource) uint64) *Reader {
	return &Reader{store: store, prefix: prefix, writeCount: writeCount, last: map[schema.GroupResource]reading{}}
}

// Read returns the objects of the defined resources whose status is or may become a problem.
func (r *Reader) Read(ctx context.Context, defined []schema.GroupResource) ([]Resource, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []Resource
	current := make(map[schema.GroupResource]reading, len(defined))
	for _, resource := range defined {
		// The count comes first, so that a write during the read causes another read.
		writes := r.writeCount(resource)
		if last, ok := r.last[resource]; !ok || last.writes != writes {
			resources, err := r.read(ctx, resource)
			if err != nil {
				return nil, fmt.Errorf("read the status of %s: %w", resource, err)
			}
			continueFailures(last.resources, resources)
			r.last[resource] = reading{writes, resources}
		}
		current[resource] = r.last[resource]
		all = append(all, current[resource].resources...)
	}
	r.last = current
	return all, nil
}

func (r *Reader) read(ctx context.Context, resource schema.GroupResource) ([]Resource, error) {
	from := path.Join(r.prefix, resource.Group, resource.Resource) + "/"
	end := clientv3.GetPrefixRangeEnd(from)
	var resources []Resource
	for {
		page, err := r.store.Get(ctx, from, clientv3.WithRange(end), clientv3.WithLimit(pageSize), clientv3.WithSerializable())
		if err != nil {
			return nil, err
		}
		for _, kv := range page.Kvs {
			if found, ok := parse(resource, kv.Value); ok {
				resources = append(resources, found)
			}
			from = string(kv.Key) + "\x00"
		}
		if !page.More {
			return resources, nil
		}
	}
}
