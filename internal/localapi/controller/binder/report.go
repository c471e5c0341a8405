package binder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A podStatus says why a pod is not bound.
type podStatus struct {
	message string
	// nominated reserves the pod's resources against pods that do not have a higher priority.
	nominated bool
	// routine marks a wait that is part of a normal start, and so gets no warning event.
	routine bool
}

// unavailable returns the scheduler's message, which prefixes each reason with its number of nodes.
// A reason that concerns no node, such as a missing claim, has no number.
func unavailable(reasons []string) string {
	var parts []string
	for _, reason := range reasons {
		// The second prefix is that of "pod has unbound immediate PersistentVolumeClaims".
		concernsVolumeClaim := strings.HasPrefix(reason, "persistentvolumeclaim ") || strings.HasPrefix(reason, "pod has ")
		concernsResourceClaim := strings.HasPrefix(reason, "resourceclaim")
		if !concernsVolumeClaim && !concernsResourceClaim {
			reason = "1 " + reason
		}
		if !slices.Contains(parts, reason) {
			parts = append(parts, reason)
		}
	}
	return "0/1 nodes are available: " + strings.Join(parts, ", ") + "."
}

func (b *Binder) reportAll(ctx context.Context, pods []*corev1.Pod, message string) error {
	var errs []error
	for _, pod := range pods {
		errs = append(errs, b.report(ctx, pod, podStatus{message: message}))
	}
	return errors.Join(errs...)
}

// report sets the pod's condition and nominated node and emits an event, once per status.
func (b *Binder) report(ctx context.Context, pod *corev1.Pod, status podStatus) error {
	last, wasReported := b.reported[pod.UID]
	if last == status {
		return nil
	}

	condition := corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable,
		Message: status.message, ObservedGeneration: pod.Generation, LastTransitionTime: metav1.Now(),
	}
	if i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodScheduled }); i >= 0 {
		old := pod.Status.Conditions[i]
		isUnchanged := old.Reason == condition.Reason && old.Message == status.message
		isNominated := pod.Status.NominatedNodeName != ""
		if !wasReported && isUnchanged && isNominated == status.nominated {
			// The binder reported this status before it was restarted.
			b.reported[pod.UID] = status
			return nil
		}
		if old.Status == condition.Status {
			condition.LastTransitionTime = old.LastTransitionTime
		}
	}

	var nominated *string
	if status.nominated {
		nominated = &b.node
	}

	err := b.patchStatus(ctx, pod, map[string]any{"conditions": []corev1.PodCondition{condition}, "nominatedNodeName": nominated})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("mark pod %s/%s unschedulable: %w", pod.Namespace, pod.Name, err)
	}
	b.statusWrites++
	if !status.routine {
		b.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", status.message)
	}
	b.reported[pod.UID] = status
	return nil
}

// patchStatus merges fields into the pod's status. The patch names the pod's UID, so it fails if the
// pod has been replaced by a new pod of the same name.
func (b *Binder) patchStatus(ctx context.Context, pod *corev1.Pod, fields map[string]any) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"uid": pod.UID}, "status": fields})
	if err != nil {
		return fmt.Errorf("encode the status: %w", err)
	}
	_, err = b.client.CoreV1().Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
	return err
}
