package binder

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/kube/unschedulable"
	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

// gateRetryPeriod is how often a waiting claim is checked again. The claim waits for a change on the
// node's disks, which need not change any API object.
const gateRetryPeriod = 5 * time.Second

// A ClaimCheck returns an error for a pending claim that must not be given a volume yet. Its text
// continues a sentence that begins with the claim.
type ClaimCheck func(*corev1.PersistentVolumeClaim) error

// A claimGate prevents a claim from getting an empty volume while the node has data that belongs to the claim.
type claimGate struct {
	check  ClaimCheck // may be nil
	retry  notify.Signal
	events record.EventRecorder

	timer *time.Timer
	// waiting contains, by claim, the reasons to wait in this reconciliation. last contains the reasons of
	// the previous reconciliation, so that an event is emitted only for a new reason.
	waiting, last map[types.UID]unschedulable.Reason
}

// reason returns why a pending claim must wait, or nil. It emits an event on the claim, because a
// static pod has no scheduling condition.
func (g *claimGate) reason(claim *corev1.PersistentVolumeClaim) unschedulable.Reasons {
	if g.check == nil {
		return nil
	}
	err := g.check(claim)
	if err == nil {
		return nil
	}
	reason := unschedulable.New(unschedulable.ClaimWaits, claim.Name, err)
	if reason != g.last[claim.UID] && reason != g.waiting[claim.UID] {
		g.events.Event(claim, corev1.EventTypeWarning, "FailedBinding", reason.String())
	}
	if g.waiting == nil {
		g.waiting = map[types.UID]unschedulable.Reason{}
	}
	g.waiting[claim.UID] = reason
	return unschedulable.Reasons{reason}
}

// endRound schedules another reconciliation if a claim had to wait in this one.
func (g *claimGate) endRound() {
	g.stop()
	if len(g.waiting) > 0 {
		g.timer = time.AfterFunc(gateRetryPeriod, g.retry.Notify)
	}
	g.last = g.waiting
	g.waiting = nil
}

func (g *claimGate) stop() {
	if g.timer != nil {
		g.timer.Stop()
	}
}
