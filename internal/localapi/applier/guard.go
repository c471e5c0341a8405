package applier

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// errNotObserved is returned while a controller has not yet seen a change that
// must precede a deletion.
var errNotObserved = errors.New("the controller has not observed the change yet")

// A dataGuard keeps one round of pruning from destroying data. For each object
// that it retains, it watches whatever would lift the reason.
type dataGuard struct {
	*round
	// erasable holds the claims whose volumes a provisioner erases when the claim
	// is deleted. It is loaded on first use.
	erasable map[types.NamespacedName]bool
}

// check returns the reason to retain an object, or "" if it can be deleted.
func (g *dataGuard) check(ctx context.Context, key manifest.Key, obj *object) (reason string, err error) {
	switch kindOf(key) {
	case namespaceKind:
		return g.checkNamespace(ctx, key.Name)
	case crdKind:
		return g.checkCRD(ctx, key.Name)
	case statefulSetKind:
		return "", g.detachClaims(ctx, obj)
	case claimKind:
		return g.checkClaims(ctx, []object{*obj})
	default:
		// The garbage collector deletes the claims that an object owns.
		claims, err := g.ownedClaims(ctx, obj)
		if err != nil {
			return "", err
		}
		return g.checkClaims(ctx, claims)
	}
}

func (g *dataGuard) checkClaims(ctx context.Context, claims []object) (reason string, err error) {
	if g.erasable == nil && len(claims) > 0 {
		if g.erasable, err = g.erasableClaims(ctx); err != nil {
			return "", err
		}
	}
	for _, claim := range claims {
		if claim.DeletionTimestamp == nil && g.erasable[types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}] {
			g.watch(volumeKind, anyChange)
			return fmt.Sprintf("the data of claim %s/%s would be erased; delete the claim with kubectl", claim.Namespace, claim.Name), nil
		}
	}
	return "", nil
}

func (g *dataGuard) erasableClaims(ctx context.Context) (map[types.NamespacedName]bool, error) {
	list, err := g.dynamic.Resource(g.resources[volumeKind].gvr).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list volumes: %w", err)
	}
	erasable := map[types.NamespacedName]bool{}
	for _, obj := range list.Items {
		var pv corev1.PersistentVolume
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Object, &pv); err != nil {
			return nil, err
		}
		erased := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete && pv.Annotations[volume.AnnDynamicallyProvisioned] != ""
		if ref := pv.Spec.ClaimRef; erased && ref != nil && pv.Status.Phase != corev1.VolumeReleased {
			erasable[types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name}] = true
		}
	}
	return erasable, nil
}

func (g *dataGuard) ownedClaims(ctx context.Context, owner *object) ([]object, error) {
	claims, err := g.list(ctx, claimKind, owner.Namespace)
	return slices.DeleteFunc(claims, func(claim object) bool {
		return !slices.ContainsFunc(claim.OwnerReferences, func(ref metav1.OwnerReference) bool { return ref.UID == owner.UID })
	}), err
}

// list returns the objects of a kind that are not being deleted. An empty
// namespace means all namespaces.
func (g *dataGuard) list(ctx context.Context, kind schema.GroupKind, namespace string) ([]object, error) {
	list, err := g.metadata.Resource(g.resources[kind].gvr).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", kind, err)
	}
	return slices.DeleteFunc(list.Items, func(obj object) bool { return obj.DeletionTimestamp != nil }), nil
}

// detachClaims makes a StatefulSet's claims outlive it even if its retention
// policy is Delete.
func (g *dataGuard) detachClaims(ctx context.Context, obj *object) error {
	sets := g.dynamic.Resource(g.resources[statefulSetKind].gvr).Namespace(obj.Namespace)
	const retain = `{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenDeleted":"Retain"}}}`
	patched, err := sets.Patch(ctx, obj.Name, types.MergePatchType, []byte(retain), metav1.PatchOptions{FieldManager: Manager})
	if err != nil {
		return err
	}
	var set appsv1.StatefulSet
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(patched.Object, &set); err != nil {
		return err
	}
	// Until the controller has seen the policy, it may add owner references.
	if len(set.Spec.VolumeClaimTemplates) > 0 && set.Status.ObservedGeneration < set.Generation {
		return errNotObserved
	}
	// The controller itself updates only the claims of existing pods.
	claims, err := g.ownedClaims(ctx, obj)
	if err != nil {
		return err
	}
	disown := fmt.Appendf(nil, `{"metadata":{"ownerReferences":[{"$patch":"delete","uid":%q}]}}`, obj.UID)
	for _, claim := range claims {
		client := g.metadata.Resource(g.resources[claimKind].gvr).Namespace(claim.Namespace)
		if _, err := client.Patch(ctx, claim.Name, types.StrategicMergePatchType, disown, metav1.PatchOptions{FieldManager: Manager}); err != nil {
			return err
		}
	}
	return nil
}

// checkCRD retains a CRD that has objects.
func (g *dataGuard) checkCRD(ctx context.Context, name string) (reason string, err error) {
	for kind, res := range g.resources {
		if res.gvr.GroupResource().String() != name {
			continue
		}
		objects, err := g.list(ctx, kind, "")
		if err != nil || len(objects) == 0 {
			return "", err
		}
		g.watch(kind, deletion)
		return fmt.Sprintf("it still has objects, such as %s %s", kind.Kind, objects[0].Name), nil
	}
	return "its kind is not served, so it may still have objects; delete it with kubectl", nil
}

// checkNamespace retains a namespace that documents still use, or that holds
// anything that would not be recreated or deleted anyway.
func (g *dataGuard) checkNamespace(ctx context.Context, name string) (reason string, err error) {
	for key := range g.desired {
		if key.Namespace == name {
			return "it still contains " + key.String(), nil
		}
	}
	if g.incomplete != nil {
		return "", g.incomplete
	}
	for _, kind := range slices.SortedFunc(maps.Keys(g.resources), compareKinds) {
		if !g.resources[kind].namespaced || slices.Contains([]string{"Event", "Endpoints", "Lease"}, kind.Kind) {
			continue
		}
		objects, err := g.list(ctx, kind, name)
		if err != nil {
			return "", err
		}
		if i := slices.IndexFunc(objects, func(obj object) bool { return !isGenerated(kind, &obj) }); i >= 0 {
			g.watch(kind, deletion)
			return fmt.Sprintf("it still contains %s %s/%s", kind.Kind, name, objects[i].Name), nil
		}
	}
	return "", nil
}

// isGenerated reports whether a controller created the object, and it holds no data.
func isGenerated(kind schema.GroupKind, obj *object) bool {
	switch {
	case kind == claimKind:
		return false
	case kind.Kind == "ServiceAccount" && obj.Name == "default", kind.Kind == "ConfigMap" && obj.Name == "kube-root-ca.crt":
		return true
	default:
		return len(obj.OwnerReferences) > 0
	}
}
