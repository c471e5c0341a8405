package rollout

import (
	"testing"
	"time"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

func TestPodThatWaitsForData(t *testing.T) {
	waiting := podIn("creating", "second", epoch)
	waiting.Status.ContainerStatuses[0].State.Waiting = &v1.ContainerStateWaiting{Reason: reason.DataInUse, Message: "it waits"}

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
		"a copy":                         {0, "", Succeeded},
		"a server that becomes a copy":   {1, "", Failed},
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
