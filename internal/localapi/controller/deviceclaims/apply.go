package deviceclaims

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/dynamic-resource-allocation/resourceclaim"
)

// Release deallocates the claims that the pod cannot use, so that the next plan allocates them again. It
// reports whether there were such claims, in which case the plan is outdated.
func (p Plan) Release(ctx context.Context, client kubernetes.Interface) (bool, error) {
	released := p.unusable
	if p.obsolete != nil {
		released = append(slices.Clip(released), p.obsolete)
	}

	for _, claim := range released {
		claims := client.ResourceV1().ResourceClaims(claim.Namespace)
		free := claim.DeepCopy()
		free.Status = resourcev1.ResourceClaimStatus{}
		_, err := claims.UpdateStatus(ctx, free, metav1.UpdateOptions{})
		if err == nil && claim == p.obsolete {
			err = claims.Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID)))
		}
		if err != nil {
			return true, fmt.Errorf("release resourceclaim %q: %w", claim.Name, err)
		}
	}
	return len(released) > 0, nil
}

// Reserve stores the allocations of a plan without a Reason, and reserves the claims for the pod.
// If it is interrupted, the next plan continues from what was stored.
func (p Plan) Reserve(ctx context.Context, client kubernetes.Interface) error {
	var extended *corev1.PodExtendedResourceClaimStatus
	for _, claim := range p.claims {
		if err := p.reserve(ctx, client, claim); err != nil {
			return fmt.Errorf("reserve resourceclaim %q: %w", claim.Name, err)
		}
		if claim == p.extended {
			extended = &corev1.PodExtendedResourceClaimStatus{ResourceClaimName: claim.Name, RequestMappings: p.mappings}
		}
	}

	if equality.Semantic.DeepEqual(extended, p.pod.Status.ExtendedResourceClaimStatus) {
		return nil
	}
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"uid": p.pod.UID},
		"status":   map[string]any{"extendedResourceClaimStatus": extended},
	})
	if err == nil {
		_, err = client.CoreV1().Pods(p.pod.Namespace).Patch(ctx, p.pod.Name, types.MergePatchType, patch, metav1.PatchOptions{}, "status")
	}
	if err != nil {
		return fmt.Errorf("record the claim for extended resources: %w", err)
	}
	return nil
}

func (p Plan) reserve(ctx context.Context, client kubernetes.Interface, claim *resourcev1.ResourceClaim) (err error) {
	if resourceclaim.IsReservedForPod(p.pod, claim, false) {
		return nil
	}
	claims := client.ResourceV1().ResourceClaims(claim.Namespace)
	allocation := p.assigned[claim]
	claim = claim.DeepCopy()
	// The finalizer makes the claim controller deallocate the claim after its last pod.
	if allocation != nil && !slices.Contains(claim.Finalizers, resourcev1.Finalizer) {
		claim.Finalizers = append(claim.Finalizers, resourcev1.Finalizer)
		if claim.UID == "" {
			claim, err = claims.Create(ctx, claim, metav1.CreateOptions{})
		} else {
			claim, err = claims.Update(ctx, claim, metav1.UpdateOptions{})
		}
		if err != nil {
			return err
		}
	}

	if allocation != nil {
		claim.Status.Allocation = allocation
	}
	claim.Status.ReservedFor = append(claim.Status.ReservedFor, resourcev1.ResourceClaimConsumerReference{Resource: "pods", Name: p.pod.Name, UID: p.pod.UID})
	_, err = claims.UpdateStatus(ctx, claim, metav1.UpdateOptions{})
	return err
}
