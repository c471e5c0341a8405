package localapi

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/client-go/kubernetes"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// claimReleaseTimeout is how long the deletion of a claim waits for its pod to be deleted.
const claimReleaseTimeout = 6 * time.Second

// claimsInUsePlugin rejects the deletion of a claim that the owner's files or charts define, while a pod runs on it.
// Kubernetes would only delay the deletion, and nothing can cancel that. The node would then create the claim again,
// and the next pod would start on an empty volume.
//
// The controllers of namespaces, StatefulSets and garbage delete the pods first, and repeat a deletion that fails.
type claimsInUsePlugin struct {
	client       kubernetes.Interface
	definesClaim ClaimDefinitions // may be nil
}

var _ admission.ValidationInterface = claimsInUsePlugin{}

func (claimsInUsePlugin) Handles(op admission.Operation) bool { return op == admission.Delete }

func (p claimsInUsePlugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	claim, ok := a.GetOldObject().(*core.PersistentVolumeClaim)
	if !ok || claim.DeletionTimestamp != nil || p.definesClaim == nil {
		return nil
	}

	// A script may have just removed the pod's file or scaled its workload down, which takes a moment to reach the pod.
	user, err := p.userOf(ctx, claim)
	for deadline := time.Now().Add(claimReleaseTimeout); user != nil && time.Now().Before(deadline); user, err = p.userOf(ctx, claim) {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(claimReleaseTimeout / 20):
		}
	}
	if user == nil {
		return err
	}

	remedy := `stop its application with "holdfast stop APP" first`
	if _, isStatic := user.Annotations[corev1.MirrorPodAnnotationKey]; isStatic {
		remedy = "remove that static pod from its file first"
	}
	return forbid(a, fmt.Errorf("pod %s uses this claim of the node's files, and its successor would start on an empty one; to erase the data, %s", user.Name, remedy))
}

// userOf returns a pod that forbids the deletion of a claim, or nil.
func (p claimsInUsePlugin) userOf(ctx context.Context, claim *core.PersistentVolumeClaim) (*corev1.Pod, error) {
	if defines, _ := p.definesClaim(claim); !defines {
		return nil, nil
	}
	pods, err := p.client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	i := slices.IndexFunc(pods.Items, func(pod corev1.Pod) bool {
		return hasStarted(&pod) && pod.DeletionTimestamp == nil && slices.Contains(workload.PersistentClaims(&pod.Spec), claim.Name)
	})
	if i < 0 {
		return nil, nil
	}

	// The mirror of a static pod returns after each deletion, which must not keep its namespace for ever.
	namespace, err := p.client.CoreV1().Namespaces().Get(ctx, claim.Namespace, metav1.GetOptions{})
	if err != nil || namespace.DeletionTimestamp != nil {
		return nil, err
	}
	return &pods.Items[i], nil
}

// hasStarted reports whether a pod has got its volumes, and has not ended. A pod that waits for a lost volume has not,
// and the remedy for that is to delete its claim.
func hasStarted(pod *corev1.Pod) bool {
	isInitializing := slices.ContainsFunc(pod.Status.InitContainerStatuses, func(c corev1.ContainerStatus) bool { return c.ContainerID != "" })
	return pod.Status.Phase == corev1.PodRunning || (pod.Status.Phase == corev1.PodPending && isInitializing)
}
