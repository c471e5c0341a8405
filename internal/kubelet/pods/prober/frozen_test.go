package prober

import (
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// A pod is frozen from second 6 to second 60, beginning in the middle of a probe.
func TestFrozenPodIsNotProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newStillWorld(t)
		frozen, thawed := w.start.Add(6*time.Second), w.start.Add(60*time.Second)
		w.p.cfg.Frozen = func(_ types.UID, start time.Time) bool { return time.Now().After(frozen) && start.Before(thawed) }
		w.takes = 2 * time.Second
		w.run()
		w.results(always(false, "timeout", nil))
		w.runs("c1", time.Now())
		w.p.AddPod(pod(probe(liveness, 0, 5, 1, 1)))
		w.until(59)
		w.want("5 Liveness c1 at 10.1.0.2")
		wantResult(t, w.p.Liveness, "c1", "-")
		w.until(63)
		wantResult(t, w.p.Liveness, "c1", "false")
	})
}
