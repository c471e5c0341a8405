package claimdata

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	helpers "k8s.io/component-helpers/storage/volume"

	"github.com/holdfast-dev/holdfast/internal/lib/retry"
)

const (
	bindTimeout      = 2 * time.Minute
	bindPollInterval = 200 * time.Millisecond
)

// Bind gives a claim its volume, which the claim would otherwise get only with its first pod. The
// node nodeName must be running. A missing claim is created from spec, unless spec is nil.
func (s *Session) Bind(ctx context.Context, client kubernetes.Interface, nodeName, claimKey string, spec *corev1.PersistentVolumeClaimSpec) error {
	ctx, cancel := context.WithTimeoutCause(ctx, bindTimeout, errors.New(`the claim gets no volume: see "holdfast status"`))
	defer cancel()
	namespace, name, _ := strings.Cut(claimKey, "/")
	claims := client.CoreV1().PersistentVolumeClaims(namespace)
	claim, err := claims.Get(ctx, name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		if spec == nil {
			return errNoClaim
		}
		s.progress.Detail(claimKey + ": creating the claim")
		claim, err = claims.Create(ctx, &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: *spec}, metav1.CreateOptions{})
	}

	switch {
	case err != nil:
		return err
	case claim.DeletionTimestamp != nil:
		return errors.New("the claim is being deleted")
	case claim.Spec.VolumeName != "":
		return nil
	}

	s.progress.Detail(claimKey + ": waiting for its volume")
	if err := requestVolume(ctx, client, nodeName, claim); err != nil {
		return err
	}
	for retry.Sleep(ctx, bindPollInterval) {
		if claim, err := claims.Get(ctx, name, metav1.GetOptions{}); err == nil && claim.Status.Phase == corev1.ClaimBound {
			return nil
		}
	}
	return context.Cause(ctx)
}

// requestVolume does what a scheduler does for the first pod of a claim: it reserves a matching
// volume or, if there is none, selects the node for the provisioner.
func requestVolume(ctx context.Context, client kubernetes.Interface, nodeName string, claim *corev1.PersistentVolumeClaim) error {
	core := client.CoreV1()
	node, err := core.Nodes().Get(ctx, nodeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	list, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}

	pvs := make([]*corev1.PersistentVolume, len(list.Items))
	for i := range list.Items {
		pvs[i] = &list.Items[i]
	}
	const (
		delayBinding         = true
		matchAttributesClass = true
	)
	match, err := helpers.FindMatchingVolume(claim, pvs, node, nil, delayBinding, matchAttributesClass)
	if err != nil {
		return err
	}
	if match != nil {
		reserved, changed, err := helpers.GetBindVolumeToClaim(match, claim)
		if err == nil && changed {
			_, err = core.PersistentVolumes().Update(ctx, reserved, metav1.UpdateOptions{})
		}
		return err
	}

	className := helpers.GetPersistentVolumeClaimClass(claim)
	if className == "" {
		return errors.New("the claim has no storage class, and no available PersistentVolume fits it: create its PersistentVolume, and repeat the command")
	}
	class, err := client.StorageV1().StorageClasses().Get(ctx, className, metav1.GetOptions{})
	if err != nil || class.Provisioner == helpers.NotSupportedProvisioner {
		return errors.Join(fmt.Errorf(`no available volume of class %q fits the claim: see "holdfast disks"`, className), err)
	}
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:%q}}}`, helpers.AnnSelectedNode, node.Name)
	_, err = core.PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	return err
}
