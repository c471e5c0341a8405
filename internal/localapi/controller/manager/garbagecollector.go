package manager

import (
	"context"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/informers"
	"k8s.io/kubernetes/pkg/controller/garbagecollector"
)

const (
	gcWorkers = 2
	// gcSyncTimeout is how long the collector waits for its informers before it
	// starts without those that do not sync.
	gcSyncTimeout = 30 * time.Second
)

// garbageCollector is upstream's, but it watches only the resources in use: a
// resource without objects has neither owners nor dependents.
func (m *Manager) garbageCollector(ctx context.Context, client client, _ informers.SharedInformerFactory) (runFunc, error) {
	gc, err := garbagecollector.NewGarbageCollector(ctx, client.Clientset, client.metadata, m.cfg.Mapper,
		garbagecollector.DefaultIgnoredResources(), m.anyInformers, m.ready)
	if err != nil {
		return nil, err
	}
	m.graph = gc.GetDependencyGraphBuilder()
	return loops(
		func(ctx context.Context) { gc.Run(ctx, gcWorkers, gcSyncTimeout) },
		func(ctx context.Context) { m.syncMonitors(ctx, gc, client) },
	), nil
}

// syncMonitors updates the collector's set of watched resources. Sync
// only polls, so it is restarted whenever another resource comes into use.
func (m *Manager) syncMonitors(ctx context.Context, gc *garbagecollector.GarbageCollector, client client) {
	used := preferredResources{client.Discovery(), func() ([]*metav1.APIResourceList, error) {
		migrating, err := m.migratingResources(ctx, client)
		if err != nil {
			return nil, err
		}
		// Lists accompany an error if only some groups failed.
		lists, discoveryErr := client.Discovery().ServerPreferredResources()
		lists, err = filterInUse(ctx, m.cfg.Usage, migrating, lists)
		if err != nil {
			return nil, err
		}
		return lists, discoveryErr
	}}
	for ctx.Err() == nil {
		changed := m.cfg.Usage.Changed()
		syncCtx, cancel := context.WithCancel(ctx)
		var wg sync.WaitGroup
		wg.Go(func() { gc.Sync(syncCtx, used, discoveryPeriod) })
		select {
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
		wg.Wait()
	}
}

// filterInUse retains the resources that are in use or in extra.
func filterInUse(ctx context.Context, usage Usage, extra sets.Set[schema.GroupResource], lists []*metav1.APIResourceList) ([]*metav1.APIResourceList, error) {
	var filtered []*metav1.APIResourceList
	for _, list := range lists {
		gv, err := schema.ParseGroupVersion(list.GroupVersion)
		if err != nil {
			continue // the collector ignores it too
		}
		retained := &metav1.APIResourceList{GroupVersion: list.GroupVersion}
		for _, resource := range list.APIResources {
			name := gv.WithResource(resource.Name).GroupResource()
			used, err := usage.InUse(ctx, name)
			if err != nil {
				return nil, err
			}
			if used || extra.Has(name) {
				retained.APIResources = append(retained.APIResources, resource)
			}
		}
		filtered = append(filtered, retained)
	}
	return filtered, nil
}

// preferredResources replaces the one discovery method that the collector calls.
type preferredResources struct {
	discovery.ServerResourcesInterface

	list func() ([]*metav1.APIResourceList, error)
}

func (p preferredResources) ServerPreferredResources() ([]*metav1.APIResourceList, error) {
	return p.list()
}
