package cri

import (
	"context"
	"fmt"
	"maps"
	"slices"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// DeclaredVolumes returns the directories of an image's VOLUME instructions, sorted. The result is empty if
// the runtime does not report them.
func (r *Runtime) DeclaredVolumes(ctx context.Context, ref string) ([]string, error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.images.ImageStatus(ctx, &runtimeapi.ImageStatusRequest{Image: &runtimeapi.ImageSpec{Image: ref}, Verbose: true})
	if err != nil {
		return nil, fmt.Errorf("inspect image %q: %w", ref, translate(err))
	}
	return slices.Sorted(maps.Keys(parseVerbose(got.GetInfo()).ImageSpec.Config.Volumes)), nil
}

// ContainerUser returns the IDs as which a created container runs. They are 0 if the runtime does not
// report them.
func (r *Runtime) ContainerUser(ctx context.Context, id string) (uid, gid int, _ error) {
	ctx, cancel := r.deadline(ctx)
	defer cancel()
	got, err := r.runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: id, Verbose: true})
	if err != nil {
		return 0, 0, fmt.Errorf("inspect container %q: %w", id, translate(err))
	}
	user := parseVerbose(got.GetInfo()).RuntimeSpec.Process.User
	return user.UID, user.GID, nil
}
