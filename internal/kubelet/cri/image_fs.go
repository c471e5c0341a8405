package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// ImageFS returns the filesystems that contain images and writable layers, with the runtime's usage of
// them.
func (r *Runtime) ImageFS(ctx context.Context) (*runtimeapi.ImageFsInfoResponse, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.images.ImageFsInfo(ctx, &runtimeapi.ImageFsInfoRequest{})
	if err != nil {
		return nil, fmt.Errorf("get image filesystem info: %w", translate(err))
	}
	return got, nil
}
