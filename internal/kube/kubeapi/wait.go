package kubeapi

import (
	"context"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// A ListWatcher lists and watches objects of one kind. Typed clients implement it.
type ListWatcher[L List] interface {
	List(ctx context.Context, opts metav1.ListOptions) (L, error)
	Watch(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error)
}

// A List is a typed list of objects.
type List interface {
	runtime.Object
	metav1.ListInterface
}

// A Condition describes an object and the state to wait for, such as a certificate request that a
// signer has completed.
type Condition[T metav1.Object] struct {
	What     string // kind and name, for errors
	Name     string
	Selector string // a field selector that matches the object, and possibly others
	// Done reports whether the object has reached the state. An error aborts the wait.
	Done func(T) (bool, error)
	// Deleted is returned if the object does not exist or is deleted.
	Deleted error
}

// WaitFor returns the object once it satisfies the condition. It has no timeout besides ctx. A
// watch that ends is restarted, but a failed request is an error.
func WaitFor[L List, T metav1.Object](ctx context.Context, client ListWatcher[L], cond Condition[T]) (T, error) {
	for {
		list, err := client.List(ctx, metav1.ListOptions{FieldSelector: cond.Selector})
		if err != nil {
			return cond.none(), fmt.Errorf("read %s: %w", cond.What, err)
		}
		if object, done, err := cond.find(list); done || err != nil {
			return object, err
		}
		w, err := client.Watch(ctx, metav1.ListOptions{FieldSelector: cond.Selector, ResourceVersion: list.GetResourceVersion()})
		if err != nil {
			return cond.none(), fmt.Errorf("watch %s: %w", cond.What, err)
		}
		object, done, err := cond.follow(ctx, w)
		w.Stop()
		if done || err != nil {
			return object, err
		}
	}
}

func (Condition[T]) none() (none T) { return none }

// find evaluates the condition on a list. An absent object counts as deleted.
func (cond Condition[T]) find(list runtime.Object) (object T, done bool, err error) {
	found := false
	err = meta.EachListItem(list, func(item runtime.Object) (err error) {
		if o, ok := item.(T); ok && o.GetName() == cond.Name {
			object, found = o, true
			done, err = cond.Done(o)
		}
		return err
	})
	if err == nil && !found {
		err = cond.Deleted
	}
	return object, done, err
}

// follow evaluates the condition on each watch event. done is false if the watch ends first.
func (cond Condition[T]) follow(ctx context.Context, w watch.Interface) (object T, done bool, err error) {
	for {
		var event watch.Event
		var open bool
		select {
		case <-ctx.Done():
			return object, false, ctx.Err()
		case event, open = <-w.ResultChan():
		}
		if !open {
			return object, false, nil
		}
		if event.Type == watch.Error {
			if err := apierrors.FromObject(event.Object); !apierrors.IsResourceExpired(err) && !apierrors.IsGone(err) {
				return object, false, fmt.Errorf("watch %s: %w", cond.What, err)
			}
			return object, false, nil // list again
		}
		o, ok := event.Object.(T)
		if !ok || o.GetName() != cond.Name {
			continue
		}
		if event.Type == watch.Deleted {
			return o, false, cond.Deleted
		}
		if done, err := cond.Done(o); done || err != nil {
			return o, done, err
		}
	}
}
