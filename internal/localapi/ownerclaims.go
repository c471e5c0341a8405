package localapi

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/kubernetes/pkg/apis/apps"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// This file has the rule that a limited user cannot delete a claim that the owner's files or charts define, nor make
// the garbage collector delete it.

// ClaimDefinitions reports whether the owner's files or charts define a claim. known is false until they have been read.
type ClaimDefinitions func(claim metav1.Object) (defines, known bool)

// ConnectClaims tells the API which claims are the owner's. It must be called before Run.
func (s *Server) ConnectClaims(defines ClaimDefinitions) { s.definesClaim = defines }

func (p *limitedUsersPlugin) validateClaim(ctx context.Context, a admission.Attributes, claim *core.PersistentVolumeClaim) error {
	old, ok := a.GetOldObject().(*core.PersistentVolumeClaim)
	if !ok || p.definesClaim == nil {
		return nil
	}
	isNew := func(ref metav1.OwnerReference) bool {
		return !slices.ContainsFunc(old.OwnerReferences, func(o metav1.OwnerReference) bool {
			return o.APIVersion == ref.APIVersion && o.Kind == ref.Kind && o.Name == ref.Name && o.UID == ref.UID
		})
	}
	if a.GetOperation() != admission.Delete && !slices.ContainsFunc(claim.OwnerReferences, isNew) {
		return nil
	}
	if namespace, err := p.limitedNamespace(ctx, a); namespace == nil {
		return err
	}
	return p.rejectDefined(a, old)
}

// validateStatefulSet rejects the writes after which the garbage collector would delete the owner's claims.
func (p *limitedUsersPlugin) validateStatefulSet(ctx context.Context, a admission.Attributes, set *apps.StatefulSet) error {
	policy := set.Spec.PersistentVolumeClaimRetentionPolicy
	if policy == nil || p.definesClaim == nil {
		return nil
	}
	const deletes = apps.DeletePersistentVolumeClaimRetentionPolicyType
	var before apps.StatefulSetPersistentVolumeClaimRetentionPolicy
	if old, ok := a.GetOldObject().(*apps.StatefulSet); ok && old.Spec.PersistentVolumeClaimRetentionPolicy != nil {
		before = *old.Spec.PersistentVolumeClaimRetentionPolicy
	}
	onDeletion := policy.WhenDeleted == deletes && (before.WhenDeleted != deletes || a.GetOperation() == admission.Delete)
	onScaling := policy.WhenScaled == deletes && before.WhenScaled != deletes
	if !onDeletion && !onScaling {
		return nil
	}
	if namespace, err := p.limitedNamespace(ctx, a); namespace == nil {
		return err
	}

	claims, err := p.client.CoreV1().PersistentVolumeClaims(a.GetNamespace()).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	for _, claim := range claims.Items {
		creates := func(template core.PersistentVolumeClaim) bool {
			return workload.IsClaimOfTemplate(claim.Name, template.Name, set.Name)
		}
		if !slices.ContainsFunc(set.Spec.VolumeClaimTemplates, creates) {
			continue
		}
		if err := p.rejectDefined(a, &claim); err != nil {
			return err
		}
	}
	return nil
}

func (p *limitedUsersPlugin) rejectDefined(a admission.Attributes, claim metav1.Object) error {
	switch defines, known := p.definesClaim(claim); {
	case defines:
		return forbid(a, fmt.Errorf("the files or charts of the node's owner define the claim %s, so only the owner may delete it, or let another object own it", claim.GetName()))
	case !known:
		return apierrors.NewTooManyRequests("the node has not yet read which claims belong to its owner", 1)
	}
	return nil
}
