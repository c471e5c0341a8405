package applier

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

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
func (s session) detachData(ctx context.Context, key manifest.Key, owner *object) error {
	descendants := s.descendantsOf(key, owner)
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
	sets, err := listOnce(a.shared, collection{statefulSetKind, namespace}, func() ([]appsv1.StatefulSet, error) {
		list, err := a.typed.AppsV1().StatefulSets(namespace).List(ctx, metav1.ListOptions{})
		return list.Items, err
	})
	if err != nil {
		return 0, err
	}

	pending := false
	for _, set := range sets {
		isRelated, err := a.includes(ctx, &set)
		if err != nil {
			return 0, err
		}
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
