package binder

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/record"

	"github.com/holdfast-dev/holdfast/internal/lib/notify"
)

func TestClaimWaitsForItsData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		events, kept := record.NewFakeRecorder(10), errors.New("waits for its data")
		gate := claimGate{check: func(*corev1.PersistentVolumeClaim) error { return kept }, retry: notify.NewSignal(), events: events}
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default"}}
		mounts("db")(pod)
		round := func() claimPlan {
			defer gate.endRound()
			_, plan := planClaims(pod, &snapshot{
				node:             &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{corev1.LabelHostname: "n"}}},
				claims:           map[string]*corev1.PersistentVolumeClaim{"default/db": testClaim("db", "disk", nil)},
				volumes:          []*corev1.PersistentVolume{testVolume("spare", "disk", "n")},
				waitsForConsumer: map[string]bool{"disk": true}, mustWait: gate.reason,
			})
			return plan
		}
		for range 2 {
			if plan := round(); len(plan.prebind) > 0 {
				t.Fatal("the claim got the spare volume")
			}
			<-gate.retry
		}
		if got := len(events.Events); got != 1 {
			t.Errorf("got %d events, want 1", got)
		}
		kept = nil
		if plan := round(); len(plan.prebind) != 1 {
			t.Error("the claim got no volume once no data was kept for it")
		}
		if time.Sleep(2 * gateRetryPeriod); len(gate.retry) > 0 {
			t.Error("the binder polls although no claim waits")
		}
	})
}
