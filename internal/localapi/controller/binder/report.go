package binder

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// A podStatus says why a pod is not bound.
type podStatus struct {
	message string
	// details are the numbers of a shortage, or "".
	details string
	// nominated reserves the pod's resources against pods that do not have a higher priority.
	nominated bool
	// routine marks a wait that is part of a normal start, and so gets no warning event.
	routine bool
}

// with returns the status with a longer message.
func (s podStatus) with(sentence string) podStatus {
	s.message += sentence
	return s
}

func (s podStatus) text() string {
	if s.details == "" {
		return s.message
	}
	return s.message + " " + s.details + "."
}

// detailsPeriod is the least time between two writes that only change the details of a status. They change with
// each pod that starts or ends, for all pods that wait.
const detailsPeriod = time.Minute

type reportedStatus struct {
	podStatus
	at time.Time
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
	if last.podStatus == status {
		return nil
	}
	isNews := last.message != status.message || last.nominated != status.nominated
	if due := last.at.Add(detailsPeriod); !isNews && time.Now().Before(due) {
		b.detailsDue = due
		return nil
	}

	condition := corev1.PodCondition{
		Type: corev1.PodScheduled, Status: corev1.ConditionFalse, Reason: corev1.PodReasonUnschedulable,
		Message: status.text(), ObservedGeneration: pod.Generation, LastTransitionTime: metav1.Now(),
	}
	if i := slices.IndexFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodScheduled }); i >= 0 {
		old := pod.Status.Conditions[i]
		isUnchanged := old.Reason == condition.Reason && old.Message == condition.Message
		isNominated := pod.Status.NominatedNodeName != ""
		if !wasReported && isUnchanged && isNominated == status.nominated {
			// The binder reported this status before it was restarted.
			b.reported[pod.UID] = reportedStatus{status, time.Now()}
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
	if isNews && !status.routine {
		b.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", condition.Message)
	}
	b.reported[pod.UID] = reportedStatus{status, time.Now()}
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
