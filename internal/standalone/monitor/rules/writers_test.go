package rules

import (
	"strings"
	"testing"
)

const surging = "replicas: 1, strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%}}"

func TestRolloutWaitsForOldPod(t *testing.T) {
	const pending = "phase: Pending, conditions: [{type: PodScheduled, status: 'False', message: Insufficient example.com/gpu}]"
	for status, want := range map[string]bool{"replicas: 2, updatedReplicas: 1": true, "replicas: 1, updatedReplicas: 1": false} {
		in := input(t, object("apps/v1", "Deployment", "web", "", "spec: {"+surging+"}, status: {"+status+"}"), replicaSet, pod("new", ofWeb, pending))
		in.Started = in.Now
		if got := Evaluate(in); len(got) != 1 || strings.Contains(string(got[0].Hint), "Recreate") != want {
			t.Errorf("%s: got %v, want Recreate in the remedy: %t", status, got, want)
		}
	}
}
