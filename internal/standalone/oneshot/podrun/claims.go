package podrun

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-helpers/storage/volume"

	kubeworkload "github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control/workloads"
)

// checkClaims returns an error if an unschedulable pod waits for a claim that
// does not exist, or whose class has neither a StorageClass nor a PersistentVolume.
// If the API cannot be queried, the pod keeps waiting.
func checkClaims(ctx context.Context, client kubernetes.Interface, pod *v1.Pod) error {
	if workloads.Condition(pod, v1.PodScheduled).Reason != v1.PodReasonUnschedulable {
		return nil
	}
	for _, v := range pod.Spec.Volumes {
		claimName := kubeworkload.ClaimName(pod, &v)
		if claimName == "" {
			continue
		}
		claim, err := client.CoreV1().PersistentVolumeClaims(pod.Namespace).Get(ctx, claimName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) && v.Ephemeral == nil { // A controller creates the claim of an ephemeral volume later.
			return failf(CodeRejected, "pod %s: claim %s does not exist: add it to the file", name(pod), claimName)
		}
		if err != nil || claim.Spec.VolumeName != "" {
			continue
		}
		if class := volume.GetPersistentVolumeClaimClass(claim); isUnknownClass(ctx, client, class) {
			return failf(CodeRejected, "pod %s: claim %s cannot be bound: the node has no storage class %q: name one of its classes, or none for the default", name(pod), claimName, class)
		}
	}
	return nil
}

// isUnknownClass reports whether neither a StorageClass nor a PersistentVolume has the class. It reports
// false if the API cannot be queried.
func isUnknownClass(ctx context.Context, client kubernetes.Interface, class string) bool {
	if class != "" {
		if _, err := client.StorageV1().StorageClasses().Get(ctx, class, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return false
		}
	}
	volumes, err := client.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return false
	}
	hasClass := func(pv v1.PersistentVolume) bool { return volume.GetPersistentVolumeClass(&pv) == class }
	return !slices.ContainsFunc(volumes.Items, hasClass)
}
