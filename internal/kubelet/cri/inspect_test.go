package cri

import (
	"testing"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// TestInterruptedStart distinguishes a container whose start was canceled from one that exited.
func TestInterruptedStart(t *testing.T) {
	const cut = "failed to create containerd task: failed to create shim task: context canceled"
	for _, test := range []struct {
		name   string
		status *runtimeapi.ContainerStatus
		want   observed.State
	}{
		{"cut off", &runtimeapi.ContainerStatus{State: runtimeapi.ContainerState_CONTAINER_EXITED, Reason: "StartError", ExitCode: 128, Message: cut}, observed.Created},
		{"no such program", &runtimeapi.ContainerStatus{State: runtimeapi.ContainerState_CONTAINER_EXITED, Reason: "StartError", ExitCode: 128, Message: "exec: \"sh\": executable file not found in $PATH"}, observed.Exited},
		{"it ran", &runtimeapi.ContainerStatus{State: runtimeapi.ContainerState_CONTAINER_EXITED, StartedAt: 1, Message: cut}, observed.Exited},
		{"it runs", &runtimeapi.ContainerStatus{State: runtimeapi.ContainerState_CONTAINER_RUNNING, Message: cut}, observed.Running},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := inspectedState(test.status); got != test.want {
				t.Errorf("got %v, want %v", got, test.want)
			}
		})
	}
}

func TestImageIsNamedAsInTheSpec(t *testing.T) {
	c := &runtimeapi.ContainerStatus{Image: &runtimeapi.ImageSpec{Image: "sha256:1", UserSpecifiedImage: "app@sha256:2"}}
	if got := New(nil, Config{}).containerStatus(t.Context(), c).Image; got != "app@sha256:2" {
		t.Errorf("got %q, want the reference in the spec", got)
	}
}
