package applier

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
)

// An ancestry finds the objects that descend from a root through any chain of
// owners. Owner references point upwards, so it starts at the candidates.
//
// Whoever may write a candidate chooses its references. So no text of a reference becomes part of a request, and
// a reference that leads nowhere has no effect on the other candidates.
type ancestry struct {
	session
	isRoot func(obj metav1.Object) bool
	// isNearRoot reports whether the objects of a collection are likely to descend from a root. If the API
	// server cannot list the custom resources of such a collection, the search fails. Any other custom resource that
	// it cannot list counts as missing.
	isNearRoot func(collection) bool

	// collections contains the owners that have been listed.
	collections map[collection]map[types.UID]*object
	// visited says, for each object that has been examined, whether it descends from a root.
	visited map[objectref.ID]bool
}

// A collection stands for the objects of one kind in one namespace, or of one cluster-scoped kind.
type collection struct {
	kind      schema.GroupKind
	namespace string
}

func (s session) newAncestry(isRoot func(metav1.Object) bool, isNearRoot func(collection) bool) ancestry {
	return ancestry{
		session: s, isRoot: isRoot, isNearRoot: isNearRoot,
		collections: map[collection]map[types.UID]*object{},
		visited:     map[objectref.ID]bool{},
	}
}

// descendantsOf returns the ancestry whose only root is owner, which has the key.
func (s session) descendantsOf(key manifest.Key, owner *object) ancestry {
	isRoot := func(obj metav1.Object) bool { return obj.GetUID() == owner.UID }
	isNearRoot := func(c collection) bool {
		return c.kind.Group == key.Group || (key.Namespace != "" && c.namespace == key.Namespace)
	}
	return s.newAncestry(isRoot, isNearRoot)
}

// A dependent is an object with the owner references through which it descends from a root.
type dependent struct {
	key  manifest.Key
	obj  *object
	refs []metav1.OwnerReference
}

// find returns the descendants of some kinds, except the claims of ephemeral volumes.
// An empty namespace means all namespaces.
func (a ancestry) find(ctx context.Context, namespace string, kinds ...schema.GroupKind) ([]dependent, error) {
	var found []dependent
	for _, kind := range kinds {
		objects, err := a.list(ctx, kind, namespace)
		if err != nil {
			return nil, err
		}

		for _, obj := range objects {
			if kind == claimKind && isEphemeral(&obj) {
				continue
			}
			refs, err := a.refsToRoot(ctx, &obj)
			if err != nil {
				return nil, err
			}
			if len(refs) > 0 {
				found = append(found, dependent{key: keyOf(kind, &obj), obj: &obj, refs: refs})
			}
		}
	}
	return found, nil
}

// includes reports whether an object is a root or descends from a root.
func (a ancestry) includes(ctx context.Context, obj metav1.Object) (bool, error) {
	if a.isRoot(obj) {
		return true, nil
	}
	id := objectref.Of(obj)
	if result, ok := a.visited[id]; ok {
		return result, nil
	}
	a.visited[id] = false // ends a cycle

	refs, err := a.refsToRoot(ctx, obj)
	a.visited[id] = len(refs) > 0
	return len(refs) > 0, err
}

// refsToRoot returns the owner references of obj that lead to a root.
func (a ancestry) refsToRoot(ctx context.Context, obj metav1.Object) ([]metav1.OwnerReference, error) {
	var found []metav1.OwnerReference
	for _, ref := range obj.GetOwnerReferences() {
		owner, err := a.owner(ctx, obj, ref)
		if err != nil {
			return nil, fmt.Errorf("find the owners of %s: %w", types.NamespacedName{Namespace: obj.GetNamespace(), Name: obj.GetName()}, err)
		}
		if owner == nil {
			continue
		}

		leadsToRoot, err := a.includes(ctx, owner)
		if err != nil {
			return nil, err
		}
		if leadsToRoot {
			found = append(found, ref)
		}
	}
	return found, nil
}

// owner returns the object that an owner reference of obj refers to, or nil. As for the garbage collector, that
// object is in the namespace of obj, or is cluster-scoped.
func (a ancestry) owner(ctx context.Context, obj metav1.Object, ref metav1.OwnerReference) (*object, error) {
	c := collection{schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind(), obj.GetNamespace()}
	if res, isServed := a.resources[c.kind]; isServed && !res.namespaced {
		c.namespace = ""
	}

	if _, isListed := a.collections[c]; !isListed {
		owners, err := a.listOwners(ctx, c)
		// A built-in kind fails only with the whole API, and a claim must not be lost to a timeout.
		isEssential := scheme.Scheme.IsGroupRegistered(c.kind.Group) || a.isNearRoot(c) || ctx.Err() != nil
		if err != nil && isEssential {
			return nil, err
		}
		a.collections[c] = owners
	}
	return a.collections[c][ref.UID], nil
}

// listOwners returns the objects of a collection, including those that are being deleted.
func (s session) listOwners(ctx context.Context, c collection) (map[types.UID]*object, error) {
	res, isServed := s.resources[c.kind]
	if !isServed {
		failures, _ := discovery.GroupDiscoveryFailedErrorGroups(s.incomplete)
		for version, err := range failures {
			if version.Group == c.kind.Group {
				return nil, fmt.Errorf("discover %s: %w", version, err)
			}
		}
		return nil, nil
	}
	if res.namespaced && c.namespace == "" {
		return nil, nil // A cluster-scoped object can have no namespaced owner.
	}

	list, err := s.metadata.Resource(res.gvr).Namespace(c.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", c.kind, err)
	}
	owners := make(map[types.UID]*object, len(list.Items))
	for i := range list.Items {
		owners[list.Items[i].UID] = &list.Items[i]
	}
	return owners, nil
}
