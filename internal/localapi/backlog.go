package localapi

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apiserver/pkg/admission"
	corelisters "k8s.io/client-go/listers/core/v1"
	core "k8s.io/kubernetes/pkg/apis/core"

	"github.com/holdfast-dev/holdfast/internal/kube/objectref"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// maxBacklog is how many pods of one controller may wait for a place. The count comes from a cache, so the
// batch that a controller is creating can exceed it.
const maxBacklog = 100

// backlogPlugin rejects the pods of a controller that already has many more than fit. No other node will
// appear for them, and thousands of pending pods take the memory and the CPU of a small host. As with
// a quota, the controller creates the next pod when the backlog has shrunk.
type backlogPlugin struct{ pods corelisters.PodLister }

func (backlogPlugin) Handles(op admission.Operation) bool { return op == admission.Create }

func (p backlogPlugin) Validate(_ context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	pod, ok := a.GetObject().(*core.Pod)
	if !ok || pod.Spec.NodeName != "" {
		return nil
	}
	owner := metav1.GetControllerOfNoCopy(pod)
	if owner == nil {
		return nil
	}

	pods, err := p.pods.Pods(a.GetNamespace()).List(labels.Everything())
	if err != nil {
		return err
	}
	siblings := slices.DeleteFunc(pods, func(other *corev1.Pod) bool {
		return !objectref.IsControlledBy(other, &metav1.ObjectMeta{Namespace: a.GetNamespace(), UID: owner.UID})
	})
	if hasBacklog(siblings) {
		return admission.NewForbidden(a, workload.ErrBacklog)
	}
	return nil
}

// hasBacklog reports whether the controller of pods must create no more. Most of the pods must be waiting, so
// that the workload still counts as oversized. A burst that the binder has yet to see is no backlog.
func hasBacklog(pods []*corev1.Pod) bool {
	if !slices.ContainsFunc(pods, isUnschedulable) {
		return false
	}
	share := workload.Count(pods)[workload.Of(pods[0])]
	return share.Pending > max(maxBacklog, share.Bound)
}

func isUnschedulable(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Reason == corev1.PodReasonUnschedulable
	})
}
