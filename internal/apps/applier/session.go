package applier

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// A session accesses the API by kind, with the kinds that were served when it
// began. Its methods use nothing that Run owns, so any goroutine can use a session.
type session struct {
	*Applier
	catalog
	// shared is nil unless the session reuses its lists.
	shared *sharedLists
}

func (a *Applier) newSession(ctx context.Context) (session, error) {
	if err := a.identifyStore(ctx); err != nil {
		return session{}, err
	}
	c, err := discover(ctx, a.typed.DiscoveryClient)
	return session{Applier: a, catalog: c}, err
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
	return listOnce(s.shared, collection{kind, namespace}, func() ([]object, error) {
		list, err := s.metadata.Resource(s.resources[kind].gvr).Namespace(namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", kind, err)
		}
		return slices.DeleteFunc(list.Items, func(obj object) bool { return obj.DeletionTimestamp != nil }), nil
	})
}

func (s session) getUnstructured(ctx context.Context, key manifest.Key) (*unstructured.Unstructured, error) {
	return s.dynamic.Resource(s.resources[kindOf(key)].gvr).Namespace(key.Namespace).Get(ctx, key.Name, metav1.GetOptions{})
}

// mergePatch patches an object as Manager. patch is a value that encodes as a JSON merge patch.
func (s session) mergePatch(ctx context.Context, key manifest.Key, patch any) (*object, error) {
	data, err := json.Marshal(patch)
	if err != nil {
		return nil, err
	}
	return s.client(key).Patch(ctx, key.Name, types.MergePatchType, data, metav1.PatchOptions{FieldManager: Manager})
}

// patchMetadata is mergePatch for fields of the metadata.
func (s session) patchMetadata(ctx context.Context, key manifest.Key, fields map[string]any) error {
	_, err := s.mergePatch(ctx, key, map[string]any{"metadata": fields})
	return err
}
