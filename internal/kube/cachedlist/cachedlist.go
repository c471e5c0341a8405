// Package cachedlist lists objects from the caches of an API server in the same process, where those can stand in
// for a request.
package cachedlist

import (
	"cmp"
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// A Cache returns all objects of a resource, as recent as a list's would be. ok is false if it cannot. The objects
// are shared, have no managed fields, and have only their metadata unless their kind is built in.
type Cache func(context.Context, schema.GroupVersionResource) (objects []runtime.Object, ok bool)

// Get is like a call of c, which may be nil.
func (c Cache) Get(ctx context.Context, resource schema.GroupVersionResource) (objects []runtime.Object, ok bool) {
	if c == nil {
		return nil, false
	}
	return c(ctx, resource)
}

// List returns all objects of a built-in resource by namespace and name. It calls list if the cache, which may be
// nil, does not have them. The objects must not be modified.
func List[T metav1.Object, L runtime.Object](
	ctx context.Context, c Cache, resource schema.GroupVersionResource, list func(context.Context, metav1.ListOptions) (L, error),
) ([]T, error) {
	objects, ok := c.Get(ctx, resource)
	if !ok {
		result, err := list(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		if objects, err = meta.ExtractList(result); err != nil {
			return nil, err
		}
	}

	typed := make([]T, len(objects))
	for i, object := range objects {
		typed[i] = object.(T)
	}
	slices.SortFunc(typed, func(a, b T) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return typed, nil
}
