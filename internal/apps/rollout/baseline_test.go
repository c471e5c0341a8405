package rollout

import (
	"testing"
	"time"
)

func TestEarlierFailuresDoNotCount(t *testing.T) {
	for _, state := range []string{"crashing", "no-command"} {
		workload := web("web:1", usesGreeting, "")
		edit := Edit{Before: parse(t, settings("greeting: a"), workload), After: parse(t, settings("greeting: b"), workload)}
		now, pod := epoch, podIn(state, "pod", epoch)
		trial := begin(edit, nil, "", snapshotOf(1, pod, now))
		verdictAfterBackoff := func() (verdict Verdict) {
			for end := now.Add(5 * time.Minute); now.Before(end); now = now.Add(PollInterval) {
				verdict = trial.observe(snapshotOf(1, pod, now), Progress{})
			}
			return verdict
		}

		if got := verdictAfterBackoff(); got != Pending {
			t.Errorf("%s, before its next run: got verdict %d, want Pending", state, got)
		}
		pod.Status.ContainerStatuses[0].RestartCount += crashRuns
		if got := verdictAfterBackoff(); got != Failed || !trial.FailedBefore() {
			t.Errorf("%s, after more runs: got verdict %d and FailedBefore %v, want Failed and true", state, got, trial.FailedBefore())
		}
	}
}
