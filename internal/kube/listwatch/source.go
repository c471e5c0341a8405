package listwatch

import (
	"context"
	"fmt"
	"io"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// A Source requests one collection. See also [Typed].
type Source[T Object] interface {
	// List passes the objects of one page to put.
	List(ctx context.Context, options metav1.ListOptions, put func(T)) (metav1.ListMeta, error)
	// Watch opens a watch, which ends with ctx.
	Watch(ctx context.Context, options metav1.ListOptions) (Events[T], error)
}

// Events are the events of one watch.
type Events[T Object] interface {
	// Next waits for an event. It returns io.EOF when the server has ended the watch, and an error
	// event as its error.
	Next() (watch.EventType, T, error)
	Close()
}

// A Client lists and watches objects of one kind, as client-go's clients do.
type Client[L runtime.Object] interface {
	List(ctx context.Context, options metav1.ListOptions) (L, error)
	Watch(ctx context.Context, options metav1.ListOptions) (watch.Interface, error)
}

// Typed returns the source for a client whose objects are of type T.
func Typed[T Object, L runtime.Object](client Client[L]) Source[T] { return typed[T, L]{client} }

type typed[T Object, L runtime.Object] struct{ client Client[L] }

func (s typed[T, L]) List(ctx context.Context, options metav1.ListOptions, put func(T)) (metav1.ListMeta, error) {
	list, err := s.client.List(ctx, options)
	if err != nil {
		return metav1.ListMeta{}, err
	}

	page, err := meta.ListAccessor(list)
	if err != nil {
		return metav1.ListMeta{}, err
	}

	// Each item is a copy, so that a retained item does not pin the whole page.
	err = meta.EachListItemWithAlloc(list, func(item runtime.Object) error {
		object, err := as[T](item)
		if err == nil {
			put(object)
		}
		return err
	})
	return metav1.ListMeta{ResourceVersion: page.GetResourceVersion(), Continue: page.GetContinue()}, err
}

func (s typed[T, L]) Watch(ctx context.Context, options metav1.ListOptions) (Events[T], error) {
	w, err := s.client.Watch(ctx, options)
	if err != nil {
		return nil, err
	}
	return typedEvents[T]{w, ctx.Done()}, nil
}

type typedEvents[T Object] struct {
	watch watch.Interface
	done  <-chan struct{}
}

func (e typedEvents[T]) Next() (kind watch.EventType, object T, err error) {
	select {
	case <-e.done:
		return "", object, context.Canceled
	case event, ok := <-e.watch.ResultChan():
		switch {
		case !ok:
			return "", object, io.EOF
		case event.Type == watch.Error:
			return "", object, apierrors.FromObject(event.Object)
		}
		object, err = as[T](event.Object)
		return event.Type, object, err
	}
}

func (e typedEvents[T]) Close() { e.watch.Stop() }

func as[T Object](item runtime.Object) (T, error) {
	object, ok := item.(T)
	if !ok {
		return object, fmt.Errorf("unexpected object of type %T", item)
	}
	return object, nil
}
