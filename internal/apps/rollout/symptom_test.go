package rollout

import (
	"testing"
	"time"
)

func TestPodThatWaitsForData(t *testing.T) {
	waiting := podIn("no-data", "second", epoch)

	for name, tc := range map[string]struct {
		readyBefore int32
		replica     string // the state of another pod, if there is one
		want        Verdict
	}{
		"a second replica":               {1, "ready", Succeeded},
		"replicas that no longer share":  {2, "ready", Succeeded},
		"beside a slow replica":          {1, "slow", Pending},
		"beside a replica that crashes":  {1, "crashing", Failed},
		"a first revision with replicas": {0, "slow", Pending},
		"a copy":                         {0, "", Failed},
		"a workload that becomes a copy": {1, "", Failed},
	} {
		t.Run(name, func(t *testing.T) {
			trial := &Trial{Members: []*Member{{Object: webObject, Ready: tc.readyBefore}}}
			got := Pending
			for now := epoch; got == Pending && now.Sub(epoch) < 5*time.Minute; now = now.Add(PollInterval) {
				s := snapshotOf(2, waiting, now)
				if w := s.workloads[webObject]; tc.replica != "" {
					w.desired = 2
					w.current = append(w.current, podIn(tc.replica, "first", now))
				}
				got = trial.observe(s, Progress{})
			}
			if got != tc.want {
				t.Errorf("verdict %v with failure %+v, want %v", got, trial.Failure, tc.want)
			}
		})
	}
}

func TestFailureEndsWithTheWaitForData(t *testing.T) {
	trial := &Trial{Members: []*Member{{Object: webObject}}}
	if got, want := runTrial(trial, []phase{{"no-data", time.Hour, ""}}), "failed after 46s: it waits"; got != want || trial.Healthy {
		t.Errorf("got %q with Healthy = %t, want %q", got, trial.Healthy, want)
	}
	// The pod now waits only until the other workload's pod has stopped.
	if got := trial.observe(phase{state: "creating"}.snapshot(epoch.Add(time.Minute)), Progress{}); got != Pending {
		t.Errorf("after the wait: got the verdict %v, want %v", got, Pending)
	}
}

// Earlier releases have accepted such a revision. A return to it would repair nothing.
func TestLastGoodRevisionWaitedForDataToo(t *testing.T) {
	edit := Edit{Before: parse(t, web("web:1", "", "")), After: parse(t, web("web:2", "", ""))}
	trial := begin(edit, nil, "", snapshotOf(1, podIn("no-data", "old", epoch), epoch))
	runTrial(trial, []phase{{"no-data", time.Hour, ""}})
	if !trial.FailedBefore() {
		t.Errorf("got the failure %+v, want one that is older than the edit", trial.Failure)
	}
}
