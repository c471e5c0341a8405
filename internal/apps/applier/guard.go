package applier

import (
	"context"
	"fmt"
	"maps"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// checkData returns why deleting an object could separate an application from its data, or "". It requests
// a watch for the changes that would end that reason.
func (r *round) checkData(ctx context.Context, key manifest.Key, obj *object) (reason string, err error) {
	switch kindOf(key) {
	case claimKind:
		return r.checkClaim(ctx, key, obj)
	case volumeKind:
		return r.checkVolume(ctx, key)
	case crdKind:
		return r.checkCRD(ctx, key.Name)
	case namespaceKind:
		return r.checkNamespace(ctx, key.Name)
	default:
		return "", nil
	}
}

// checkClaim retains a claim that has a volume or is about to get one. The reclaim
// policy does not matter: a new claim would not get a retained volume either.
func (r *round) checkClaim(ctx context.Context, key manifest.Key, obj *object) (reason string, err error) {
	const hasVolume = "it has a volume; only deleting it with kubectl gives up its data"
	isBound := obj.Annotations[volume.AnnBindCompleted] != ""
	isProvisioning := obj.Annotations[volume.AnnSelectedNode] != ""
	if isBound || isProvisioning {
		return hasVolume, nil
	}

	volumes, err := r.typed.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return "", err
	}
	for _, pv := range volumes.Items {
		if ref := pv.Spec.ClaimRef; ref != nil && ref.Namespace == key.Namespace && ref.Name == key.Name {
			r.watch(volumeKind, anyChange)
			return hasVolume, nil
		}
	}
	return "", nil
}

// checkVolume retains a volume whose claim exists.
func (r *round) checkVolume(ctx context.Context, key manifest.Key) (reason string, err error) {
	pv, err := r.typed.CoreV1().PersistentVolumes().Get(ctx, key.Name, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	ref := pv.Spec.ClaimRef
	if ref == nil {
		return "", nil
	}

	claims, err := r.list(ctx, claimKind, ref.Namespace)
	if err != nil {
		return "", err
	}
	claimExists := slices.ContainsFunc(claims, func(claim object) bool { return claim.Name == ref.Name })
	if !claimExists {
		return "", nil
	}

	r.watch(claimKind, deletion)
	return fmt.Sprintf("it is bound to claim %s/%s", ref.Namespace, ref.Name), nil
}

// checkCRD retains a CRD that has objects.
func (r *round) checkCRD(ctx context.Context, name string) (reason string, err error) {
	kind, ok := r.kindFor(schema.ParseGroupResource(name))
	if !ok {
		return "its kind is not served, so it may still have objects; deleting it with kubectl deletes those", nil
	}
	objects, err := r.list(ctx, kind, "")
	if err != nil {
		return "", err
	}
	if len(objects) == 0 {
		return "", nil
	}

	r.watch(kind, deletion)
	return fmt.Sprintf("it still has objects, such as %s %s", kind.Kind, objects[0].Name), nil
}

// checkNamespace retains a namespace that documents still use, or that contains
// anything that would not be recreated or deleted anyway.
func (r *round) checkNamespace(ctx context.Context, name string) (reason string, err error) {
	for key := range r.desired {
		if key.Namespace == name {
			return "it still contains " + key.String(), nil
		}
	}
	if r.incomplete != nil {
		return "", r.incomplete
	}

	for _, kind := range slices.SortedFunc(maps.Keys(r.resources), compareKinds) {
		isTransient := slices.Contains([]string{"Event", "Endpoints", "Lease"}, kind.Kind)
		if !r.resources[kind].namespaced || isTransient {
			continue
		}
		objects, err := r.list(ctx, kind, name)
		if err != nil {
			return "", err
		}
		i := slices.IndexFunc(objects, func(obj object) bool { return !isGenerated(kind, &obj) })
		if i >= 0 {
			r.watch(kind, deletion)
			return fmt.Sprintf("it still contains %s %s/%s", kind.Kind, name, objects[i].Name), nil
		}
	}
	return "", nil
}

// isGenerated reports whether a controller created the object, and the object contains no data.
func isGenerated(kind schema.GroupKind, obj *object) bool {
	switch {
	case kind == claimKind:
		return false
	case kind.Kind == "ServiceAccount" && obj.Name == "default":
		return true
	case kind.Kind == "ConfigMap" && obj.Name == "kube-root-ca.crt":
		return true
	default:
		return len(obj.OwnerReferences) > 0
	}
}
