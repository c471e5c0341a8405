package rules

import (
	"strings"
	"testing"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestFailedApplicationIsAnError(t *testing.T) {
	waits := pod("p", ofWeb+", creationTimestamp: "+at("11:59:50"), `conditions: [{type: PodScheduled, status: "False", message: no claim}]`)
	starts := pod("p", ofWeb+", creationTimestamp: "+at("11:59:50"), "phase: Pending")
	for name, tt := range map[string]struct {
		state, pod, want string
		lastGood         int
	}{
		"on trial":             {state: "OnTrial", pod: waits, want: "warning PodUnschedulable Deployment ns/web: no claim"},
		"its pod says why":     {state: "Failed", pod: waits, want: "error PodUnschedulable Deployment ns/web: no claim"},
		"no object says why":   {state: "Failed", pod: starts, want: "error RolloutFailed Application web: it does not work"},
		"the edit is reported": {state: "Failed", pod: starts, lastGood: 1},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, deployment("readyReplicas: 0"), replicaSet, tt.pod)
			in.Applications = []control.Application{{
				Name: "web", State: tt.state, LastGood: tt.lastGood, Message: "it does not work",
				Workloads: []health.Object{{Kind: "Deployment", Namespace: "ns", Name: "web"}},
			}}
			for _, p := range expect(t, in, tt.want) {
				if p.Code == health.RolloutFailed && !strings.Contains(string(p.Hint), "on the host") {
					t.Errorf("got the remedy %q, which blames the files for an unknown cause", p.Hint)
				}
			}
		})
	}
}
