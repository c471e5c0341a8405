package observed

import (
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

func TestRunning(t *testing.T) {
	ready := []*runtimeapi.PodSandboxStatus{{State: runtimeapi.PodSandboxState_SANDBOX_READY}}
	stopped := []*runtimeapi.PodSandboxStatus{{State: runtimeapi.PodSandboxState_SANDBOX_NOTREADY}}
	for name, test := range map[string]struct {
		status *Status
		want   bool
	}{
		"no status":                       {nil, false},
		"all has stopped":                 {&Status{Sandboxes: stopped, Containers: []ContainerStatus{{State: Exited}}}, false},
		"only the sandbox":                {&Status{Sandboxes: ready, Containers: []ContainerStatus{{State: Exited}}}, true},
		"a container without its sandbox": {&Status{Sandboxes: stopped, Containers: []ContainerStatus{{State: Exited}, {State: Running}}}, true},
	} {
		if got := test.status.Running(); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
