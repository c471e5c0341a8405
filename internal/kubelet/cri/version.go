package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Version returns the name and version of the runtime.
func (r *Runtime) Version(ctx context.Context) (*runtimeapi.VersionResponse, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.Version(ctx, &runtimeapi.VersionRequest{})
	if err != nil {
		return nil, fmt.Errorf("get runtime version: %w", translate(err))
	}
	return got, nil
}

// runtimeName returns the runtime's name, such as containerd or cri-o. It queries the runtime once.
func (r *Runtime) runtimeName(ctx context.Context) (string, error) {
	if name := r.name.Load(); name != nil {
		return *name, nil
	}
	info, err := r.Version(ctx)
	if err != nil {
		return "", err
	}
	r.name.Store(new(info.GetRuntimeName()))
	return info.GetRuntimeName(), nil
}
