package podsync

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// An init container has completed, and its Secret is gone when the pod gets a new sandbox.
func TestInitContainerCannotStartAgain(t *testing.T) {
	for name, test := range map[string]struct {
		pod, steps string
		// The API lets a completed init container wait again only under the policy Always.
		shownOn, reason, prefix string
	}{
		"Always":                         {"Always: init i a", "finish:i sync power-cut", "i", reason.CreateContainerConfigError, ""},
		"Always, after down":             {"Always: init i a", "finish:i sync down", "i", reason.CreateContainerConfigError, ""},
		"Always, behind a sidecar":       {"Always: sidecar s init i a", "finish:i sync power-cut", "i", reason.CreateContainerConfigError, ""},
		"OnFailure":                      {"OnFailure: init i a", "finish:i sync power-cut", "a", reason.CreateContainerError, "init container i cannot start again: "},
		"OnFailure, the runs are lost":   {"OnFailure: init i a", "finish:i sync power-cut lose", "a", reason.CreateContainerError, "init container i cannot start again: "},
		"Never, interrupted by the node": {"Never: init i a", "finish:i sync down", "a", reason.CreateContainerError, "init container i cannot start again: "},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestNode(t, test.pod)
			init := &s.pod.Spec.InitContainers[len(s.pod.Spec.InitContainers)-1]
			init.EnvFrom = []v1.EnvFromSource{{SecretRef: &v1.SecretEnvSource{LocalObjectReference: v1.LocalObjectReference{Name: "db"}}}}
			s.secrets["db"] = &v1.Secret{}
			s.do("sync")
			delete(s.secrets, "db")
			for step := range strings.FieldsSeq(test.steps + " sync") {
				s.do(step)
			}

			status := &s.pod.Status
			states := map[string]v1.ContainerState{
				"i": status.InitContainerStatuses[len(status.InitContainerStatuses)-1].State,
				"a": status.ContainerStatuses[0].State,
			}
			got := states[test.shownOn].Waiting
			if got == nil || got.Reason != test.reason || !strings.HasPrefix(got.Message, test.prefix) || !strings.Contains(got.Message, `"db" not found`) {
				t.Errorf("container %s waits with %v, want %s and the Secret's name", test.shownOn, got, test.reason)
			}
			if test.shownOn != "i" && states["i"].Terminated == nil {
				t.Errorf("the init container has left the state terminated: %v", states["i"])
			}

			s.secrets["db"] = &v1.Secret{}
			for step := range strings.FieldsSeq("sync finish:i sync") {
				s.do(step)
			}
			if state := s.pod.Status.ContainerStatuses[0].State; state.Running == nil {
				t.Errorf("with the Secret back: got %v, want a running container", state)
			}
		})
	}
}
