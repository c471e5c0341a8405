package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// PinContainer moves a running container to the CPUs in a list such as 0-3,8, and leaves its other
// resources unchanged. A container that does not exist is not an error.
func (r *Runtime) PinContainer(ctx context.Context, id, cpus string) error {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	_, err := r.runtime.UpdateContainerResources(ctx, &runtimeapi.UpdateContainerResourcesRequest{
		ContainerId: id,
		Linux:       &runtimeapi.LinuxContainerResources{CpusetCpus: cpus},
	})
	if err := ignoreNotFound(translate(err)); err != nil {
		return fmt.Errorf("pin container %q to CPUs %s: %w", id, cpus, err)
	}
	return nil
}
