package applier

import (
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A session accesses the API by kind, with the kinds that were served when it
// began. Its methods use nothing that Run owns, so any goroutine can use a session.
type session struct {
	*Applier
	catalog
}

func (a *Applier) newSession(ctx context.Context) (session, error) {
	if err := a.identifyStore(ctx); err != nil {
		return session{}, err
	}
	c, err := discover(ctx, a.discovery)
	return session{a, c}, err
}

func keyOf(kind schema.GroupKind, obj metav1.Object) manifest.Key {
	return manifest.Key{Group: kind.Group, Kind: kind.Kind, Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// client returns the client for an object's kind and namespace.
func (s session) client(key manifest.Key) metadata.ResourceInterface {
	return s.metadata.Resource(s.resources[kindOf(key)].gvr).Namespace(key.Namespace)
}

// list returns the objects of a kind that are not being deleted. An empty
// namespace means all namespaces.
func (s session) list(ctx context.Context, kind schema.GroupKind, namespace string) ([]object, error) {
	list, err := s.metadata.Resource(s.resources[kind].gvr).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", kind, err)
	}
	return slices.DeleteFunc(list.Items, func(obj object) bool { return obj.DeletionTimestamp != nil }), nil
}

func (s session) getUnstructured(ctx context.Context, key manifest.Key) (*unstructured.Unstructured, error) {
	return s.dynamic.Resource(s.resources[kindOf(key)].gvr).Namespace(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
}

// get returns a whole object of a built-in kind.
func get[T any](ctx context.Context, s session, key manifest.Key) (obj T, err error) {
	u, err := s.getUnstructured(ctx, key)
	if err != nil {
		return obj, err
	}
	err = runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, &obj)
	return obj, err
}

// listTyped returns all whole objects of a built-in kind, including those that are being deleted.
func listTyped[T any](ctx context.Context, s session, kind schema.GroupKind, namespace string) ([]T, error) {
	list, err := s.dynamic.Resource(s.resources[kind].gvr).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", kind, err)
	}
	objects := make([]T, len(list.Items))
	for i, u := range list.Items {
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, &objects[i]); err != nil {
			return nil, err
		}
	}
	return objects, nil
}
