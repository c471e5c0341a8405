package localapi

import (
	"context"
	"strconv"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/tools/cache"
	"k8s.io/kubernetes/pkg/controller/garbagecollector"
)

// A cache that has not caught up with the store within catchUpTimeout is not used.
const catchUpInterval, catchUpTimeout = 2 * time.Millisecond, 100 * time.Millisecond

// Cached is a cachedlist.Cache. It adds no cache: the garbage collector has one of each resource in use, and a
// resource that is not in use has no objects.
func (s *Server) Cached(ctx context.Context, resource schema.GroupVersionResource) (objects []runtime.Object, ok bool) {
	select {
	case <-s.ready:
	default:
		return nil, false
	}
	a, name := s.api.Load(), resource.GroupResource()
	_, isIgnored := garbagecollector.DefaultIgnoredResources()[name]
	if isAggregated, err := a.isAggregated(name); isAggregated || isIgnored || err != nil {
		return nil, false
	}

	usage := a.storages.usage
	inUse, err := usage.inUse(ctx, name)
	if err != nil || !inUse {
		return nil, err == nil && usage.isEmptyUnlessUsed(name)
	}
	informer := a.controllers.Informer(resource)
	if informer == nil || !informer.HasSynced() || !awaitWrites(ctx, informer.GetStore(), func() writeState { return usage.writeState(name) }) {
		return nil, false
	}
	for _, item := range informer.GetStore().List() {
		objects = append(objects, item.(runtime.Object))
	}
	return objects, true
}

// awaitWrites reports whether a store has come to reflect all writes that began before the call. A write that has not
// returned counts too, because a watch may have shown it to the caller.
func awaitWrites(ctx context.Context, store cache.Store, current func() writeState) bool {
	state := current()
	err := wait.PollUntilContextTimeout(ctx, catchUpInterval, catchUpTimeout, true, func(context.Context) (bool, error) {
		if state.running > 0 {
			state = current()
		}
		seen, err := strconv.ParseInt(store.LastStoreSyncResourceVersion(), 10, 64)
		return state.uncertain || state.running == 0 && seen >= state.revision, err
	})
	return err == nil && !state.uncertain
}
