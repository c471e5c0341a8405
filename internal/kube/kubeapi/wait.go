package kubeapi

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/holdfast-dev/holdfast/internal/kube/listwatch"
)

// A List is a typed list of objects.
type List interface {
	runtime.Object
	metav1.ListInterface
}

// A Condition describes an object and the state to wait for, such as a certificate request that a
// signer has completed.
type Condition[T metav1.Object] struct {
	// What describes the object in errors, by its kind and name.
	What string
	// Name is the name of the object.
	Name string
	// Selector is a field selector that matches the object, and possibly other objects.
	Selector string
	// Done reports whether the object has reached the state. An error aborts the wait.
	Done func(T) (bool, error)
	// Deleted is returned if the object does not exist or is deleted.
	Deleted error
}

// WaitFor returns the object once it satisfies the condition. It has no timeout besides ctx. A
// watch that ends is restarted, but a failed request is an error.
func WaitFor[L List, T metav1.Object](ctx context.Context, client listwatch.Client[L], cond Condition[T]) (result T, err error) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	finished := false
	finish := func(object T, outcome error) {
		result = object
		err = outcome
		finished = true
		stop()
	}
	check := func(object T) {
		if done, err := cond.Done(object); done || err != nil {
			finish(object, err)
		}
	}
	loop := listwatch.New(listwatch.Config[T]{
		Source:        listwatch.Typed[T](client),
		FieldSelector: cond.Selector,
		Sink: &listwatch.Funcs[T]{
			Keep: func(object T) bool { return object.GetName() == cond.Name },
			OnReplace: func(found []T) {
				if len(found) == 0 {
					finish(result, cond.Deleted)
					return
				}
				check(found[0])
			},
			OnPut:    check,
			OnDelete: func(object T) { finish(object, cond.Deleted) },
		},
	})
	for !finished {
		if errSync := loop.Sync(watching); errSync != nil && !finished {
			return result, fmt.Errorf("watch %s: %w", cond.What, errSync)
		}
	}
	return result, err
}
