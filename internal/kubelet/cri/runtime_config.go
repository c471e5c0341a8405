package cri

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// CgroupDriver returns the runtime's cgroup driver. known is false if the runtime does not report
// it, as before CRI 1.28.
func (r *Runtime) CgroupDriver(ctx context.Context) (driver runtimeapi.CgroupDriver, known bool, err error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{})
	if status.Code(err) == codes.Unimplemented {
		return 0, false, nil
	}
	if err != nil {
		return 0, false, fmt.Errorf("get runtime configuration: %w", translate(err))
	}
	linux := got.GetLinux()
	return linux.GetCgroupDriver(), linux != nil, nil
}

// SetPodCIDR passes the node's comma-separated pod CIDRs to the runtime. It succeeds if the runtime
// does not implement the call.
func (r *Runtime) SetPodCIDR(ctx context.Context, cidrs string) error {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	_, err := r.runtime.UpdateRuntimeConfig(ctx, &runtimeapi.UpdateRuntimeConfigRequest{
		RuntimeConfig: &runtimeapi.RuntimeConfig{NetworkConfig: &runtimeapi.NetworkConfig{PodCidr: cidrs}},
	})
	if err != nil && status.Code(err) != codes.Unimplemented {
		return fmt.Errorf("set the runtime's pod CIDR: %w", translate(err))
	}
	return nil
}
