package binder

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/localapi/controller/deviceclaims"
)

// Notify causes a reconciliation. The binder does not watch devices and their claims, so the caller
// must report their changes. It may be called concurrently.
func (b *Binder) Notify() { b.backoff.expired.Notify() }

// scheduleWithDevices schedules a pod that may need devices. As upstream, a pod does not preempt
// for the sake of a device.
func (b *Binder) scheduleWithDevices(ctx context.Context, pod *corev1.Pod, snap *snapshot) (err error) {
	if snap.devices == nil {
		snap.devices, err = deviceclaims.Load(ctx, b.client, snap.node)
		if err != nil {
			return err
		}
	}

	plan, err := snap.devices.Plan(ctx, pod, time.Now())
	if err != nil {
		return b.reportDeviceError(ctx, pod, err)
	}
	if released, err := plan.Release(ctx, b.client); released {
		snap.devices = nil // a write makes the inventory outdated
		b.retainNomination(pod, snap)
		if err == nil && plan.IsRejected() {
			b.events.Event(pod, corev1.EventTypeWarning, "FailedScheduling", plan.Reason.String()+"; allocating again")
		}
		return b.reportDeviceError(ctx, pod, err) // the claim's change triggers the next reconciliation
	}

	if plan.IsRejected() {
		routine := plan.Reason.Cause == unschedulable.ResourceClaimCreating
		return b.report(ctx, pod, podStatus{message: unschedulable.Message(plan.Reason), routine: routine})
	}

	snap.provided = plan.Provided
	defer func() { snap.provided = nil }()
	if ready, err := b.prepare(ctx, pod, snap); !ready {
		return err
	}

	snap.devices = nil
	if err := plan.Reserve(ctx, b.client); err != nil {
		b.retainNomination(pod, snap)
		return b.reportDeviceError(ctx, pod, err)
	}

	if plan.Waiting == "" {
		return b.bind(ctx, pod, snap)
	}
	snap.nominated = append(snap.nominated, pod)
	snap.wakeBy(plan.Deadline)
	return b.report(ctx, pod, podStatus{message: plan.Waiting, nominated: true, routine: true})
}

// reportDeviceError shows an error, such as an exceeded quota, on the pod and returns it for a
// retry. It drops the errors of concurrent changes, which trigger a reconciliation themselves.
func (b *Binder) reportDeviceError(ctx context.Context, pod *corev1.Pod, err error) error {
	if err == nil || apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
		return nil
	}
	errReport := b.report(ctx, pod, podStatus{message: err.Error()})
	return errors.Join(fmt.Errorf("pod %s/%s: %w", pod.Namespace, pod.Name, err), errReport)
}

// wakeAt schedules a reconciliation in place of the one scheduled before. A zero time only cancels.
func (b *Binder) wakeAt(deadline time.Time) {
	b.stopTimer()
	if !deadline.IsZero() {
		b.timer = time.AfterFunc(time.Until(deadline), b.Notify)
	}
}

// stopTimer cancels the reconciliation that wakeAt has scheduled, if there is one.
func (b *Binder) stopTimer() {
	if b.timer != nil {
		b.timer.Stop()
	}
}
