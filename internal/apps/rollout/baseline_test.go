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

func TestCrashesAfterKubectlPreventNoRollback(t *testing.T) {
	for name, tc := range map[string]struct {
		pausedAt              time.Time
		backdated, wasFailing bool
	}{
		"a pod from before the pause":    {pausedAt: epoch.Add(time.Minute), wasFailing: true},
		"a pod from the pause":           {pausedAt: epoch.Add(-time.Minute)},
		"a restart that is noticed late": {backdated: true},
	} {
		pod := podIn("crashing", "pod", epoch)
		pod.CreationTimestamp.Time = epoch
		edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", "")), PausedAt: tc.pausedAt}
		trial := begin(edit, nil, "", snapshotOf(1, pod, epoch.Add(2*time.Minute)))
		if tc.backdated {
			trial.Backdate()
		}
		trial.Failure = &Failure{Object: webObject}
		if got := trial.FailedBefore(); got != tc.wasFailing {
			t.Errorf("%s: got FailedBefore %t, want %t", name, got, tc.wasFailing)
		}
	}
}
