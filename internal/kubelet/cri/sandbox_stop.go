package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// StopSandbox stops all processes in a sandbox and releases its network. It returns once the
// runtime reports the sandbox as stopped. A missing sandbox is not an error.
func (r *Runtime) StopSandbox(ctx context.Context, id string) error {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	_, err := r.runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: id})
	if err := ignoreNotFound(translate(err)); err != nil {
		return fmt.Errorf("stop sandbox %q: %w", id, err)
	}
	if err := waitUntilStopped(ctx, func(ctx context.Context) (bool, error) { return r.sandboxRuns(ctx, id) }); err != nil {
		return fmt.Errorf("wait for sandbox %q to stop: %w", id, err)
	}
	return nil
}
