package rules

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/lib/health"
	"github.com/holdfast-dev/holdfast/internal/nodemodel/control"
)

func TestNextStart(t *testing.T) {
	warning := func(code health.Code, pod string) health.Problem {
		return health.Problem{Code: code, Severity: health.Warning, Object: health.Pod("ns", pod), Message: "cause", Hint: "remedy"}
	}
	blocked := []health.Problem{warning(health.WouldNotRestart, "a"), warning(health.WouldNotRestart, "b")}
	cannotStart := container("state: {waiting: {reason: CreateContainerConfigError, message: no key}}")
	const rollout = "replicas: 2, updatedReplicas: 1"
	for name, tc := range map[string]struct {
		deployment, second string
		found              []health.Problem
		want               []string
	}{
		"once for all replicas": {second: ready, found: blocked, want: []string{"warning WouldNotRestart Deployment ns/web: cause (2 pods)"}},
		"during a rollout":      {deployment: rollout, second: ready, found: blocked},
		"a pod already fails": {
			second: cannotStart, found: blocked,
			want: []string{"error ContainerCannotStart Deployment ns/web: no key: container c cannot start"},
		},
		"a restart would harm": {
			second: ready, found: []health.Problem{warning(health.ConfigOutdated, "a"), warning(health.WouldNotRestart, "b")},
			want: []string{"warning WouldNotRestart Deployment ns/web: cause"},
		},
		"the pod is gone": {second: ready, found: []health.Problem{warning(health.WouldNotRestart, "gone")}},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, deployment(tc.deployment), replicaSet, pod("a", ofWeb, ready), pod("b", ofWeb, tc.second))
			in.NextStart = tc.found
			expect(t, in, tc.want...)
		})
	}
}

func TestConfigOutdatedRemedy(t *testing.T) {
	const restartPod = `"holdfast restart p -n ns"`
	for name, tc := range map[string]struct{ kind, spec, want string }{
		"Deployment":     {"Deployment", "", `"kubectl rollout restart deployment w -n ns"`},
		"paused":         {"Deployment", "paused: true", restartPod},
		"StatefulSet":    {"StatefulSet", "", `"kubectl rollout restart statefulset w -n ns"`},
		"OnDelete":       {"DaemonSet", "updateStrategy: {type: OnDelete}", restartPod},
		"has no rollout": {"ReplicaSet", "", restartPod},
	} {
		t.Run(name, func(t *testing.T) {
			in := input(t, object("apps/v1", tc.kind, "w", "", "spec: {"+tc.spec+"}"), pod("p", owned(tc.kind, "w"), ready))
			in.NextStart = []health.Problem{{Code: health.ConfigOutdated, Severity: health.Warning, Object: health.Pod("ns", "p")}}
			if got := Evaluate(in); len(got) != 1 || !strings.Contains(string(got[0].Hint), tc.want) {
				t.Errorf("got %v, want the remedy %s", got, tc.want)
			}
		})
	}
}

func TestEditHasNotRun(t *testing.T) {
	for id, want := range map[string]int{"old": 1, "restarted": 0} {
		in := input(t, deployment(""), replicaSet, pod("p", ofWeb, ready))
		in.Pods[0].Status.ContainerStatuses = []v1.ContainerStatus{{ContainerID: id, State: v1.ContainerState{Running: &v1.ContainerStateRunning{}}}}
		in.Applications = []control.Application{{
			Name:      "shop",
			Workloads: []health.Object{health.ParseObject("Deployment ns/web")},
			Outdated:  []control.OutdatedConfig{{Objects: []string{"ConfigMap site"}, Containers: []string{"old"}}},
		}}
		got := Evaluate(in)
		if len(got) != want || (want > 0 && !strings.HasSuffix(string(got[0].Hint), `"holdfast restart shop"`)) {
			t.Errorf("%s container: got %v, want %d with the application's restart", id, got, want)
		}
	}
}
