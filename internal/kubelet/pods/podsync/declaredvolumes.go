package podsync

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// declaredVolumes lets a pod's volumes take precedence over the VOLUME instructions of an image.
type declaredVolumes interface {
	// Of returns the directories that an image declares.
	Of(ctx context.Context, imageRef string) ([]string, error)
	// Grant gives a directory of the host to the user of a container, if it is empty and belongs to root.
	Grant(ctx context.Context, containerID, dir string) error
}

// coveringMounts returns the mounts that a container gets besides its own; see [criconfig.CoveringMounts].
func (r *run) coveringMounts(ctx context.Context, c *v1.Container, image pulled) ([]v1.VolumeMount, error) {
	isPersistent := func(v v1.Volume) bool { return v.PersistentVolumeClaim != nil || v.HostPath != nil }
	if r.s.cfg.DeclaredVolumes == nil || !slices.ContainsFunc(r.pod.Spec.Volumes, isPersistent) {
		return nil, nil
	}
	declared, err := r.s.cfg.DeclaredVolumes.Of(ctx, image.ref)
	return criconfig.CoveringMounts(r.pod, c, declared), err
}

// grantMounts makes a created container the owner of the new directories of its covering mounts, as if it
// had created them. PostgreSQL, for one, rejects a directory of another user.
func (r *run) grantMounts(ctx context.Context, id string, config *runtimeapi.ContainerConfig, covering []v1.VolumeMount) {
	for _, mount := range config.GetMounts() {
		if !slices.ContainsFunc(covering, func(m v1.VolumeMount) bool { return m.MountPath == mount.GetContainerPath() }) {
			continue
		}
		if err := r.s.cfg.DeclaredVolumes.Grant(ctx, id, mount.GetHostPath()); err != nil {
			r.s.log.Warn("cannot give the directory of an image's VOLUME to its container", "pod", r.name(), "path", mount.GetContainerPath(), "err", err)
		}
	}
}
