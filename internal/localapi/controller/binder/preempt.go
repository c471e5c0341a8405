package binder

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
)

// These continue the message of a pod that would fit without pods of lower priority.
const (
	preemptionNever    = " preemption: not eligible due to preemptionPolicy=Never."
	preemptionDisabled = ` preemption: off on this node; set "preemption: true" in its configuration to let this pod displace pods of lower priority.`
	preemptionStarted  = " preemption: waiting for pods of lower priority to terminate."
)

// preemptOrReport handles a pod that does not fit for the given reasons.
func (b *Binder) preemptOrReport(ctx context.Context, pod *corev1.Pod, snap *snapshot, reasons unschedulable.Reasons) error {
	status := podStatus{message: unschedulable.Message(reasons...), details: shortages(pod, snap, reasons)}
	switch {
	case !preemptionHelps(pod, snap):
		return b.displaceOrReport(ctx, pod, snap, reasons, status)
	case ptr.Deref(pod.Spec.PreemptionPolicy, corev1.PreemptLowerPriority) == corev1.PreemptNever:
		return b.report(ctx, pod, status.with(preemptionNever))
	case !b.preemption:
		return b.report(ctx, pod, status.with(preemptionDisabled))
	}
	// The pod is nominated even if a deletion fails, because other victims may already be terminating.
	errPreempt := b.preempt(ctx, pod, snap)
	snap.nominated = append(snap.nominated, pod)
	status.nominated = true
	errReport := b.report(ctx, pod, status.with(preemptionStarted))
	return errors.Join(errPreempt, errReport)
}

// preempt deletes the victims of pod that are not terminating yet. The victims are the pods of lower
// priority that must terminate for pod to fit.
func (b *Binder) preempt(ctx context.Context, pod *corev1.Pod, snap *snapshot) error {
	// Budgets are needed too rarely to be watched.
	budgets, err := b.client.PolicyV1().PodDisruptionBudgets(metav1.NamespaceAll).List(ctx, metav1.ListOptions{})
	if err != nil {
		return fmt.Errorf("list disruption budgets: %w", err)
	}

	return b.deleteVictims(ctx, pod, snap, selectVictims(pod, snap, budgets.Items))
}

// deleteVictims deletes those victims of pod that are not terminating yet.
func (b *Binder) deleteVictims(ctx context.Context, pod *corev1.Pod, snap *snapshot, victims []*corev1.Pod) error {
	victims = slices.DeleteFunc(victims, func(p *corev1.Pod) bool { return p.DeletionTimestamp != nil })
	if len(victims) == 0 {
		return nil
	}

	// A deletion cannot be undone, so a live read must confirm that the preemptor is still waiting.
	current, err := b.client.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("get pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}

	if current.UID != pod.UID || !awaitsBinding(current) {
		return nil
	}
	for _, victim := range victims {
		if err := b.deleteVictim(ctx, victim, pod); err != nil {
			return fmt.Errorf("preempt pod %s/%s: %w", victim.Namespace, victim.Name, err)
		}
		b.preempted[victim.UID] = true
		snap.pods[slices.Index(snap.pods, victim)] = asTerminating(victim)
	}
	return nil
}

// deleteVictim deletes a pod gracefully. The condition DisruptionTarget lets a Job tell preemption from a failure.
func (b *Binder) deleteVictim(ctx context.Context, victim, preemptor *corev1.Pod) error {
	beneficiary := "a higher priority pod"
	if priority(victim) == priority(preemptor) {
		beneficiary = "a workload with fewer pods"
	}
	err := b.patchStatus(ctx, victim, map[string]any{"conditions": []corev1.PodCondition{{
		Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: corev1.PodReasonPreemptionByScheduler,
		Message:            preemptor.Spec.SchedulerName + ": preempting to accommodate " + beneficiary,
		ObservedGeneration: victim.Generation, LastTransitionTime: metav1.Now(),
	}}})
	if err == nil {
		err = b.client.CoreV1().Pods(victim.Namespace).Delete(ctx, victim.Name, *metav1.NewPreconditionDeleteOptions(string(victim.UID)))
	}

	if apierrors.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}

	b.log.Info("pod preempted", "pod", victim.Namespace+"/"+victim.Name, "preemptor", preemptor.Namespace+"/"+preemptor.Name)
	b.events.Eventf(victim, corev1.EventTypeNormal, "Preempted", "Preempted by pod %s on node %s", preemptor.UID, b.node)
	return nil
}

// asTerminating returns a preempted pod as the cache will have it.
func asTerminating(pod *corev1.Pod) *corev1.Pod {
	deleted := *pod
	deleted.DeletionTimestamp = new(metav1.Now())
	return &deleted
}
