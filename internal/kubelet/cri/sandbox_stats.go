package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// SandboxNetwork returns the runtime's network stats for a sandbox, or nil if it has none or the
// sandbox is gone.
func (r *Runtime) SandboxNetwork(ctx context.Context, id string) (*runtimeapi.NetworkUsage, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.PodSandboxStats(ctx, &runtimeapi.PodSandboxStatsRequest{PodSandboxId: id})
	if err := ignoreNotFound(translate(err)); err != nil {
		return nil, fmt.Errorf("get stats of sandbox %q: %w", id, err)
	}
	return got.GetStats().GetLinux().GetNetwork(), nil
}
