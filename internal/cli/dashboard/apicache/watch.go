// Package apicache caches the last known state of a cluster for the dashboard, and why it may be out
// of date. A [Watch] follows a resource in the goroutine that calls Run. A [Poller] has no
// goroutine: it sends requests only while a page is being shown.
package apicache

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

const (
	// retryDelay does not grow with failed attempts, because a user is waiting for the API to return.
	retryDelay = 2 * time.Second
	// forbiddenDelay prevents a limited user from filling the audit log.
	forbiddenDelay = 30 * time.Second
)

// An Object is a pointer to an API object.
type Object interface {
	metav1.Object
	runtime.Object
}

// A Watch caches the objects of one resource, sorted by namespace and name. It is safe for
// concurrent use.
type Watch[T Object] struct {
	source cache.ListerWatcherWithContext
	trim   func(T)
	tried  chan struct{}
	once   sync.Once // closes tried

	mu    sync.Mutex // guards the fields below
	items []T
	err   error
}

// NewWatch returns an empty Watch. trim, if not nil, removes from an object what need not be cached.
func NewWatch[T Object](source cache.ListerWatcherWithContext, trim func(T)) *Watch[T] {
	return &Watch[T]{source: source, trim: trim, tried: make(chan struct{})}
}

// Run follows the resource until ctx is done.
func (w *Watch[T]) Run(ctx context.Context) {
	listwatch.New(listwatch.Config[T]{
		Source:         listwatch.Typed[T](client{w.source}),
		Sink:           &listwatch.Funcs[T]{Keep: w.prepare, OnReplace: w.replace, OnPut: w.put, OnDelete: w.delete},
		Stream:         true,
		StaleFirstList: true,
		Report:         w.setError,
		Backoff: func(_ int, err error) time.Duration {
			if apierrors.IsForbidden(err) {
				return forbiddenDelay
			}
			return retryDelay
		},
	}).Run(ctx)
}

// client gives a source the method names of a typed client.
type client struct{ cache.ListerWatcherWithContext }

func (c client) List(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
	return c.ListWithContext(ctx, options)
}

func (c client) Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
	return c.WatchWithContext(ctx, options)
}

// Tried is closed once the first list has succeeded or failed.
func (w *Watch[T]) Tried() <-chan struct{} { return w.tried }

// List returns the objects, which must not be modified. With an error, it returns the last known objects.
func (w *Watch[T]) List() ([]T, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.items), w.err
}

// Len returns the number of objects.
func (w *Watch[T]) Len() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.items)
}

// Get returns one object, or nil.
func (w *Watch[T]) Get(namespace, name string) (item T, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i, found := w.searchLocked(namespace, name); found {
		item = w.items[i]
	}
	return item, w.err
}

func (w *Watch[T]) searchLocked(namespace, name string) (int, bool) {
	return slices.BinarySearchFunc(w.items, name, func(item T, name string) int {
		return cmp.Or(cmp.Compare(item.GetNamespace(), namespace), cmp.Compare(item.GetName(), name))
	})
}

func (w *Watch[T]) setError(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.err = err
	if apierrors.IsForbidden(err) {
		w.items = nil // the permission was withdrawn
	}
	if err != nil {
		w.once.Do(func() { close(w.tried) })
	}
}

// prepare trims an object before it is cached. It accepts every object.
func (w *Watch[T]) prepare(item T) bool {
	item.SetManagedFields(nil)
	if w.trim != nil {
		w.trim(item)
	}
	return true
}

func (w *Watch[T]) put(item T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i, found := w.searchLocked(item.GetNamespace(), item.GetName()); found {
		w.items[i] = item
	} else {
		w.items = slices.Insert(w.items, i, item)
	}
}

func (w *Watch[T]) delete(item T) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if i, found := w.searchLocked(item.GetNamespace(), item.GetName()); found {
		w.items = slices.Delete(w.items, i, i+1)
	}
}

func (w *Watch[T]) replace(items []T) {
	slices.SortFunc(items, func(a, b T) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
	w.mu.Lock()
	defer w.mu.Unlock()
	w.items = items
	w.once.Do(func() { close(w.tried) })
}
