package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/kubeapi"
	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

// servicesTimeout is how long a reader waits for the first response.
const servicesTimeout = 5 * time.Second

// withClusterIP selects the services that have environment variables, which headless ones lack.
const withClusterIP = "spec.clusterIP!=" + v1.ClusterIPNone

var errNoServices = errors.New("the API server has not responded yet")

// services caches the services of all namespaces. The watch starts at the first read, so a node
// whose containers are all running never requests them.
type services struct {
	log   *slog.Logger
	store cache.Indexer
	ready chan struct{} // closed at the first response or error

	revision atomic.Int64  // incremented after each change of store
	timeout  time.Duration // how long a reader waits for ready

	mu        sync.Mutex // guards the fields below
	requested bool       // a reader has requested services
	begun     bool       // the watch has been started
	synced    bool       // store came from the API server, however long ago
	err       error      // error from the last attempt, if any
	since     time.Time  // start of the outage, if err is set
}

func newServices(log *slog.Logger) *services {
	s := &services{log: log.With("object", "services"), ready: make(chan struct{}), timeout: servicesTimeout}
	s.store = cache.NewIndexer(cache.MetaNamespaceKeyFunc, cache.Indexers{cache.NamespaceIndex: cache.MetaNamespaceIndexFunc})
	return s
}

// Services returns the last seen services for the environment of pods in a namespace: that
// namespace's and the API server's own. Before the first response it waits a few seconds, then
// falls back to the checkpoint or returns an error.
func (s *Store) Services(ctx context.Context, namespace string) ([]*v1.Service, error) {
	if s.services.request() {
		s.wake.Notify()
	}
	list, err := s.services.get(ctx, namespace)
	if err == nil || s.cfg.Checkpoint == nil {
		return list, err
	}
	if !unavailable(err) || ctx.Err() != nil {
		return list, err
	}
	list, storedErr := s.cfg.Checkpoint.Services(namespace)
	if storedErr != nil {
		return nil, joinErrors(err, storedErr)
	}
	return list, nil
}

// request marks the services as requested and reports whether this is the first request.
func (s *services) request() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	isNew := !s.requested
	s.requested = true
	return isNew
}

// begin returns true once, when the watch must be started.
func (s *services) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.requested || s.begun {
		return false
	}
	s.begun = true
	return true
}

func (s *services) get(ctx context.Context, namespace string) ([]*v1.Service, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, s.timeout, errNoServices)
	defer cancel()
	select {
	case <-s.ready:
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for the list of services: %w", context.Cause(ctx))
	}
	s.mu.Lock()
	synced := s.synced
	err := s.err
	s.mu.Unlock()
	if !synced {
		return nil, err
	}
	return s.visibleIn(namespace)
}

func (s *services) isSynced() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.synced
}

// visibleIn returns the cached services that are visible to pods in a namespace.
func (s *services) visibleIn(namespace string) ([]*v1.Service, error) {
	found, err := s.store.ByIndex(cache.NamespaceIndex, namespace)
	if err != nil {
		return nil, err
	}
	if namespace != v1.NamespaceDefault {
		if api, ok, _ := s.store.GetByKey(v1.NamespaceDefault + "/kubernetes"); ok {
			found = append(found, api)
		}
	}
	list := make([]*v1.Service, 0, len(found))
	for _, object := range found {
		if service, ok := object.(*v1.Service); ok {
			list = append(list, service)
		}
	}
	slices.SortFunc(list, func(a, b *v1.Service) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return list, nil
}

// recordResult records the outcome of a list or watch and unblocks readers.
func (s *services) recordResult(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	failing := s.err != nil
	s.err = err
	s.synced = s.synced || err == nil
	switch {
	case err != nil && !failing:
		s.since = time.Now()
		s.log.Warn("cannot watch services; using the cached ones", "err", err)
	case err == nil && failing:
		s.log.Info("service watch recovered")
	}
	select {
	case <-s.ready:
	default:
		close(s.ready)
	}
}

func (s *services) problems() []health.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		return nil
	}
	return []health.Problem{{
		Code:     health.WatchFailing,
		Severity: health.Error,
		Object:   health.Object{Kind: "Services"},
		Message:  s.err.Error(),
		Since:    s.since,
	}}
}

// watch follows the services until ctx is done.
func (s *services) watch(ctx context.Context, client *kubeapi.Client, backoff listwatch.Backoff) {
	// The store fails only for an object without metadata.
	change := func(apply func(any) error) func(*v1.Service) {
		return func(service *v1.Service) {
			_ = apply(service)
			s.revision.Add(1)
		}
	}

	listwatch.New(listwatch.Config[*v1.Service]{
		Source:         listwatch.Typed[*v1.Service](client.Services(metav1.NamespaceAll)),
		FieldSelector:  withClusterIP,
		Stream:         !client.NoWatchList,
		StaleFirstList: true,
		Backoff:        backoff,
		Report: func(err error) {
			if err != nil {
				s.recordResult(fmt.Errorf("watch services: %w", err))
			} else if s.isSynced() {
				s.recordResult(nil)
			}
		},
		Sink: &listwatch.Funcs[*v1.Service]{
			Keep:      listwatch.DropManagedFields[*v1.Service],
			OnReplace: s.replace,
			OnPut:     change(s.store.Update),
			OnDelete:  change(s.store.Delete),
		},
	}).Run(ctx)
}

func (s *services) replace(list []*v1.Service) {
	objects := make([]any, len(list))
	for i, service := range list {
		objects[i] = service
	}
	_ = s.store.Replace(objects, "") // fails only for an object without metadata
	s.revision.Add(1)
	s.recordResult(nil)
}
