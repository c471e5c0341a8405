package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// CreateContainer creates a container in a sandbox and returns its ID. CRI requires the sandbox's
// configuration to be passed again.
func (r *Runtime) CreateContainer(ctx context.Context, sandboxID string, config *runtimeapi.ContainerConfig, sandbox *runtimeapi.PodSandboxConfig) (id string, err error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.CreateContainer(ctx, &runtimeapi.CreateContainerRequest{
		PodSandboxId:  sandboxID,
		Config:        config,
		SandboxConfig: sandbox,
	})
	if err != nil {
		err = explainSeccomp(translate(err), config.GetLinux().GetSecurityContext().GetSeccomp().GetLocalhostRef())
		return "", fmt.Errorf("create container %q: %w", config.GetMetadata().GetName(), err)
	}
	return got.GetContainerId(), nil
}
