package applier

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// An ancestry finds the objects that descend from a root through any chain of
// owners. Owner references point upwards, so it starts at the candidates.
type ancestry struct {
	session
	isRoot func(obj *object) bool
	// visited says, for each owner that has been read, whether it is a root or descends from a root.
	visited map[types.UID]bool
}

// descendantsOf returns the ancestry whose only root is owner.
func (s session) descendantsOf(owner *object) ancestry {
	return ancestry{
		session: s,
		isRoot:  func(*object) bool { return false },
		visited: map[types.UID]bool{owner.UID: true},
	}
}

// refsToRoot returns the owner references of obj that lead to a root.
func (a ancestry) refsToRoot(ctx context.Context, obj metav1.Object) ([]metav1.OwnerReference, error) {
	var found []metav1.OwnerReference
	for _, ref := range obj.GetOwnerReferences() {
		ok, err := a.leadsToRoot(ctx, obj.GetNamespace(), ref)
		if err != nil {
			return nil, err
		}
		if ok {
			found = append(found, ref)
		}
	}
	return found, nil
}

// leadsToRoot reports whether the owner in ref is a root or descends from a root. namespace is the
// namespace of the dependent.
func (a ancestry) leadsToRoot(ctx context.Context, namespace string, ref metav1.OwnerReference) (bool, error) {
	if result, ok := a.visited[ref.UID]; ok {
		return result, nil
	}
	a.visited[ref.UID] = false // ends a cycle

	kind := schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind).GroupKind()
	res, ok := a.resources[kind]
	if !ok {
		return false, a.incomplete
	}
	key := manifest.Key{Group: kind.Group, Kind: kind.Kind, Name: ref.Name}
	if res.namespaced {
		key.Namespace = namespace
	}

	owner, err := a.client(key).Get(ctx, key.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("get owner %s: %w", key, err)
	}

	refs, err := a.refsToRoot(ctx, owner)
	a.visited[ref.UID] = a.isRoot(owner) || len(refs) > 0
	return a.visited[ref.UID], err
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

// isEphemeral reports whether a claim belongs to a generic ephemeral volume, which ends with its pod.
func isEphemeral(claim metav1.Object) bool {
	pod := metav1.GetControllerOf(claim)
	if pod == nil || pod.Kind != podKind.Kind {
		return false
	}
	return strings.HasPrefix(claim.GetName(), pod.Name+"-")
}

// detachData removes the owner references through which deleting owner would reach
// data. It returns errPending if it changed anything, so that owner is deleted only
// after a check that finds nothing.
func (s session) detachData(ctx context.Context, owner *object) error {
	descendants := s.descendantsOf(owner)
	setCount, err := descendants.retainSetClaims(ctx, owner.Namespace)
	if err != nil {
		return err
	}
	dataKinds := []schema.GroupKind{claimKind}
	if owner.Namespace == "" { // only such an owner can have cluster-scoped dependents
		dataKinds = append(dataKinds, volumeKind, namespaceKind, crdKind)
	}
	data, err := descendants.find(ctx, owner.Namespace, dataKinds...)
	if err != nil {
		return err
	}
	if len(data) == 0 && setCount == 0 {
		return nil
	}

	// A generated password is as necessary as the data that it protects.
	secrets, err := descendants.find(ctx, owner.Namespace, secretKind)
	if err != nil {
		return err
	}
	// The Secrets are detached first. If the data were detached first, a retry could return above without
	// detaching the Secrets.
	found := slices.Concat(secrets, data)
	for _, d := range found {
		if err := s.detach(ctx, d); err != nil {
			return err
		}
	}
	if len(found) > 0 {
		return errPending
	}
	return nil
}

// retainSetClaims sets the claim retention policy to Retain in each StatefulSet that has claim templates
// and is a root or descends from a root. With the policy Delete, the StatefulSet controller would attach
// the claims again. retainSetClaims returns the number of these StatefulSets, or errPending until the
// controller has observed their current specs.
func (a ancestry) retainSetClaims(ctx context.Context, namespace string) (count int, err error) {
	sets, err := a.typed.AppsV1().StatefulSets(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return 0, err
	}

	pending := false
	for _, set := range sets.Items {
		refs, err := a.refsToRoot(ctx, &set)
		if err != nil {
			return 0, err
		}
		isRelated := a.visited[set.UID] || len(refs) > 0
		createsClaims := len(set.Spec.VolumeClaimTemplates) > 0 && set.DeletionTimestamp == nil
		if !isRelated || !createsClaims {
			continue
		}

		count++
		if set.Status.ObservedGeneration < set.Generation {
			pending = true
		}
		if !deletesClaims(set.Spec.PersistentVolumeClaimRetentionPolicy) {
			continue
		}

		const retain = `{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenDeleted":"Retain","whenScaled":"Retain"}}}`
		if _, err := a.mergePatch(ctx, keyOf(statefulSetKind, &set), json.RawMessage(retain)); err != nil {
			return 0, err
		}
		pending = true
	}
	if pending {
		return 0, errPending
	}
	return count, nil
}

func deletesClaims(policy *appsv1.StatefulSetPersistentVolumeClaimRetentionPolicy) bool {
	const remove = appsv1.DeletePersistentVolumeClaimRetentionPolicyType
	return policy != nil && (policy.WhenDeleted == remove || policy.WhenScaled == remove)
}

// detach removes the references that make an object a dependent.
func (s session) detach(ctx context.Context, d dependent) error {
	leadsToRoot := func(ref metav1.OwnerReference) bool {
		return slices.ContainsFunc(d.refs, func(o metav1.OwnerReference) bool { return o.UID == ref.UID })
	}
	remaining := slices.DeleteFunc(slices.Clone(d.obj.OwnerReferences), leadsToRoot)

	metadata := map[string]any{"ownerReferences": remaining, "resourceVersion": d.obj.ResourceVersion}
	if err := s.patchMetadata(ctx, d.key, metadata); err != nil {
		return fmt.Errorf("detach %s: %w", d.key, err)
	}
	s.cfg.Log.Info("detached an object from an owner that is pruned", "object", d.key.String(), "owner", d.refs[0].Kind+" "+d.refs[0].Name)
	return nil
}
