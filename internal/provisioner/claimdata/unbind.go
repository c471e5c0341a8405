package claimdata

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/provisioner/lifecycle"
)

// Unbind deletes the PersistentVolume with that name, and replaces its claim by an unbound claim. That
// erases no data. It acts only if the running provisioner reports the volume as stale or gone; entries
// requests that report. It prints each step to out.
//
// Between the deletion of the claim and its creation, this process has the only copy of the claim, so
// ctx should not be cancelled.
func Unbind(ctx context.Context, api typedv1.CoreV1Interface, name string, entries func(context.Context) ([]lifecycle.Status, error), out io.Writer) error {
	// The object is read before the provisioner's entries. A new PersistentVolume that takes the name
	// afterwards has another UID, so the deletions cannot hit it.
	pv, errGet := api.PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if errGet != nil && !apierrors.IsNotFound(errGet) {
		return errGet
	}

	all, err := entries(ctx)
	if err != nil {
		return err
	}
	var stale []lifecycle.Status
	for _, e := range all {
		if e.Code == health.VolumeStale || e.Code == health.VolumeVanished {
			stale = append(stale, e)
		}
	}

	if errGet != nil {
		return reportMissing(out, name, stale)
	}
	if !slices.ContainsFunc(stale, func(e lifecycle.Status) bool { return e.PV == pv.Name }) {
		return fmt.Errorf("PersistentVolume %s is not stale, nor is its directory gone: deleting its claim could erase data", pv.Name)
	}
	return unbind(ctx, api, pv, out)
}

// reportMissing handles a name that no PersistentVolume has. While other PersistentVolumes are stale,
// the name is more likely a mistake, such as a claim's name, than a repeated command.
func reportMissing(out io.Writer, name string, stale []lifecycle.Status) error {
	var others []string
	for _, e := range stale {
		if e.PV != "" && e.PV != name { // the entries may lag behind the API
			others = append(others, fmt.Sprintf("%s (claim %s)", e.PV, cmp.Or(e.Claim, "none")))
		}
	}
	if len(others) > 0 {
		return fmt.Errorf("PersistentVolume %s does not exist; these can be unbound: %s", name, strings.Join(others, ", "))
	}
	fmt.Fprintf(out, "PersistentVolume %s does not exist; there is nothing to do\n", name)
	return nil
}

// unbind deletes the claim before the PersistentVolume. A claim that outlived its PersistentVolume
// could be given the retained data, and deleting that claim would then erase the data.
func unbind(ctx context.Context, api typedv1.CoreV1Interface, pv *corev1.PersistentVolume, out io.Writer) error {
	claim, err := boundClaim(ctx, api, pv)
	if err != nil {
		return err
	}
	if claim != nil {
		if err := deleteClaim(ctx, api, claim, out); err != nil {
			return err
		}
	}
	if err := api.PersistentVolumes().Delete(ctx, pv.Name, *metav1.NewPreconditionDeleteOptions(string(pv.UID))); ignoreGone(err) != nil {
		return fmt.Errorf("delete PersistentVolume %s: %w", pv.Name, err)
	}

	fmt.Fprintf(out, "PersistentVolume %s is deleted\n", pv.Name)
	// A claim that was being deleted is not wanted, and a pod's controller recreates an ephemeral
	// claim.
	if claim == nil || claim.DeletionTimestamp != nil || lifecycle.Ephemeral(claim) {
		return nil
	}
	if err := recreateClaim(ctx, api, claim); err != nil {
		return fmt.Errorf("create claim %s/%s again: %w; create it manually", claim.Namespace, claim.Name, err)
	}
	fmt.Fprintf(out, "claim %s/%s is created again\n", claim.Namespace, claim.Name)
	return nil
}

// boundClaim returns the claim that pv names, or nil if that claim is not bound to pv.
func boundClaim(ctx context.Context, api typedv1.CoreV1Interface, pv *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	ref := pv.Spec.ClaimRef
	if ref == nil {
		return nil, nil
	}

	claim, err := api.PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err != nil {
		return nil, ignoreGone(err)
	}
	if claim.Spec.VolumeName != pv.Name {
		return nil, nil
	}
	return claim, nil
}

// deleteClaim deletes a claim and the pods that a controller will recreate. It removes the claim's
// finalizers instead of waiting for its pods, which cannot have started, and which may be static.
func deleteClaim(ctx context.Context, api typedv1.CoreV1Interface, claim *corev1.PersistentVolumeClaim, out io.Writer) error {
	claims := api.PersistentVolumeClaims(claim.Namespace)
	pods, err := api.Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list pods: %w", err)
	}
	err = claims.Delete(ctx, claim.Name, *metav1.NewPreconditionDeleteOptions(string(claim.UID)))
	if err == nil {
		patch := fmt.Appendf(nil, `{"metadata":{"uid":%q,"finalizers":null}}`, claim.UID)
		_, err = claims.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	if ignoreGone(err) != nil {
		return fmt.Errorf("delete claim %s/%s: %w", claim.Namespace, claim.Name, err)
	}

	fmt.Fprintf(out, "claim %s/%s is deleted\n", claim.Namespace, claim.Name)
	for _, pod := range pods.Items {
		if !isReplaceableUser(&pod, claim.Name) {
			continue
		}
		if err := api.Pods(pod.Namespace).Delete(ctx, pod.Name, *metav1.NewPreconditionDeleteOptions(string(pod.UID))); ignoreGone(err) != nil {
			return fmt.Errorf("delete pod %s/%s: %w", pod.Namespace, pod.Name, err)
		}
		fmt.Fprintf(out, "pod %s/%s is deleted\n", pod.Namespace, pod.Name)
	}
	return nil
}

// recreateClaim creates an unbound copy of a deleted claim, unless a manifest or a StatefulSet has
// been quicker. Helm would recreate the claim only at the next upgrade, and a claim that was
// created with kubectl would never return.
func recreateClaim(ctx context.Context, api typedv1.CoreV1Interface, old *corev1.PersistentVolumeClaim) error {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       old.Namespace,
			Name:            old.Name,
			Labels:          old.Labels,
			Annotations:     maps.Clone(old.Annotations),
			OwnerReferences: old.OwnerReferences,
		},
		Spec: old.Spec,
	}
	claim.Spec.VolumeName = ""
	for _, key := range []string{
		helpers.AnnBindCompleted, helpers.AnnBoundByController, helpers.AnnSelectedNode,
		helpers.AnnStorageProvisioner, helpers.AnnBetaStorageProvisioner, lifecycle.AnnRecover,
	} {
		delete(claim.Annotations, key)
	}

	claims := api.PersistentVolumeClaims(old.Namespace)
	claim, err := claims.Create(ctx, claim, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		return nil
	}
	if err != nil {
		return err
	}

	// The fields return to their managers, whose next server-side apply would otherwise conflict.
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": claim.UID, "managedFields": old.ManagedFields}})
	if err == nil {
		_, err = claims.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	return ignoreGone(err)
}

// isReplaceableUser reports whether pod uses a claim and has a controller that replaces it.
func isReplaceableUser(pod *corev1.Pod, claim string) bool {
	uses := slices.Contains(workload.Claims(pod), claim)
	hasController := metav1.GetControllerOfNoCopy(pod) != nil
	isMirror := metav1.HasAnnotation(pod.ObjectMeta, corev1.MirrorPodAnnotationKey)
	return uses && hasController && !isMirror
}

// ignoreGone ignores the errors for an object that is deleted, or replaced by one with another UID.
func ignoreGone(err error) error {
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) || apierrors.IsInvalid(err) {
		return nil
	}
	return err
}
