package binder

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
)

// A PortAdmission grants a pod its host ports, or returns why it must wait for one of them.
type PortAdmission func(context.Context, *corev1.Pod) error

// portsReason returns why a pod waits for a host port whose holder need not be a pod on the node, or "". The pod
// must stay unbound meanwhile, because a bound pod would make the holder's next pod unschedulable.
func (b *Binder) portsReason(ctx context.Context, pod *corev1.Pod, snap *snapshot) string {
	if b.admitPorts == nil {
		return ""
	}
	err := b.admitPorts(ctx, pod)
	if err == nil {
		return ""
	}
	snap.wakeBy(time.Now().Add(gateRetryPeriod)) // the release of a port need not change a pod
	return unschedulable.Message(unschedulable.New(unschedulable.PortHeld, err))
}
