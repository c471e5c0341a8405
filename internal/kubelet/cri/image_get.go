package cri

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Image returns the local image that ref names, or nil if there is none.
func (r *Runtime) Image(ctx context.Context, ref string) (*runtimeapi.Image, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: ref}})
	if err := ignoreNotFound(translate(err)); err != nil {
		return nil, fmt.Errorf("get status of image %q: %w", ref, err)
	}
	return got.GetImage(), nil
}
