// Package apicache keeps the last known state of a cluster for the dashboard, and why it may be out
// of date. A [Watch] follows a resource in the goroutine that calls Run. A [Poller] has no
// goroutine: it sends requests only while a page is being shown.
package apicache

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/go-logr/logr"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/tools/cache"
)

const (
	// retryDelay is constant: a user is waiting for the API to return.
	retryDelay = 2 * time.Second
	// forbiddenDelay keeps a limited user from filling the audit log.
	forbiddenDelay = 30 * time.Second
)

// An Object is a pointer to an API object.
type Object interface {
	metav1.Object
	runtime.Object
}

// A Watch holds the objects of one resource, sorted by namespace and name. It is safe for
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

// NewWatch returns an empty Watch. trim, if not nil, removes from an object what need not be kept.
func NewWatch[T Object](source cache.ListerWatcherWithContext, trim func(T)) *Watch[T] {
	return &Watch[T]{source: source, trim: trim, tried: make(chan struct{})}
}

// Run follows the resource until ctx is done.
func (w *Watch[T]) Run(ctx context.Context) {
	// Errors are shown on the page; the reflector would also print them on the user's terminal.
	quiet := logr.FromSlogHandler(slog.DiscardHandler)
	ctx = logr.NewContext(ctx, quiet)
	source := &cache.ListWatch{
		ListWithContextFunc: w.source.ListWithContext,
		WatchFuncWithContext: func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
			events, err := w.source.WatchWithContext(ctx, options)
			// The reflector retries a refused connection without returning. Other errors, such
			// as that of a server without streaming lists, may be followed by a success.
			if err == nil || apierrors.ReasonForError(err) == metav1.StatusReasonUnknown {
				w.setError(err)
			}
			return events, err
		},
	}
	var example T
	reflector := cache.NewReflectorWithOptions(source, example, store[T]{w}, cache.ReflectorOptions{Logger: &quiet, Backoff: &wait.Backoff{Duration: retryDelay}})
	for {
		delay := retryDelay
		if err := reflector.ListAndWatchWithContext(ctx); err != nil {
			w.setError(err)
			if apierrors.IsForbidden(err) {
				delay = forbiddenDelay
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
		}
	}
}

// Tried is closed once the first list has succeeded or failed.
func (w *Watch[T]) Tried() <-chan struct{} { return w.tried }

// List returns the objects, which must not be modified. With an error they are the last known.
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

// store is the reflector's view of a Watch.
type store[T Object] struct{ *Watch[T] }

// Transformer lets the reflector trim the objects of a streaming list as they arrive.
func (s store[T]) Transformer() cache.TransformFunc {
	return func(obj any) (any, error) { return s.trimmed(obj), nil }
}

func (s store[T]) trimmed(obj any) T {
	item := obj.(T)
	item.SetManagedFields(nil)
	if s.trim != nil {
		s.trim(item)
	}
	return item
}

func (s store[T]) Add(obj any) error {
	item := s.trimmed(obj)
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := s.searchLocked(item.GetNamespace(), item.GetName()); found {
		s.items[i] = item
	} else {
		s.items = slices.Insert(s.items, i, item)
	}
	return nil
}

func (s store[T]) Update(obj any) error { return s.Add(obj) }

func (s store[T]) Delete(obj any) error {
	item := obj.(T)
	s.mu.Lock()
	defer s.mu.Unlock()
	if i, found := s.searchLocked(item.GetNamespace(), item.GetName()); found {
		s.items = slices.Delete(s.items, i, i+1)
	}
	return nil
}

func (s store[T]) Replace(list []any, _ string) error {
	items := make([]T, len(list))
	for i, obj := range list {
		items[i] = s.trimmed(obj)
	}
	slices.SortFunc(items, func(a, b T) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.items, s.err = items, nil
	s.once.Do(func() { close(s.tried) })
	return nil
}

func (store[T]) Resync() error { return nil }
