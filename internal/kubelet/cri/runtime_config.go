package cri

import (
	"context"
	"encoding/json"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// CgroupDriver returns the runtime's cgroup driver. known is false if the runtime does not report
// it.
func (r *Runtime) CgroupDriver(ctx context.Context) (driver runtimeapi.CgroupDriver, known bool, err error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.RuntimeConfig(ctx, &runtimeapi.RuntimeConfigRequest{})
	if status.Code(err) == codes.Unimplemented {
		return r.containerdDriver(ctx)
	}
	if err != nil {
		return 0, false, fmt.Errorf("get runtime configuration: %w", translate(err))
	}
	linux := got.GetLinux()
	return linux.GetCgroupDriver(), linux != nil, nil
}

// containerdDriver returns the cgroup driver of containerd 1.x, which lacks RuntimeConfig but
// includes its configuration in a verbose status.
func (r *Runtime) containerdDriver(ctx context.Context) (driver runtimeapi.CgroupDriver, known bool, err error) {
	got, err := r.runtime.Status(ctx, &runtimeapi.StatusRequest{Verbose: true})
	if err != nil {
		return 0, false, fmt.Errorf("get runtime status: %w", translate(err))
	}
	if !usesSystemdCgroups(got.GetInfo()["config"]) {
		return 0, false, nil
	}
	return runtimeapi.CgroupDriver_SYSTEMD, true, nil
}

// usesSystemdCgroups reports whether config is the JSON configuration of containerd's CRI plugin,
// and its default runtime has the option SystemdCgroup.
func usesSystemdCgroups(config string) bool {
	var c struct {
		Containerd struct {
			DefaultRuntimeName string
			Runtimes           map[string]struct{ Options struct{ SystemdCgroup bool } }
		}
	}
	if err := json.Unmarshal([]byte(config), &c); err != nil {
		return false
	}
	defaultRuntime := c.Containerd.Runtimes[c.Containerd.DefaultRuntimeName]
	return defaultRuntime.Options.SystemdCgroup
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
