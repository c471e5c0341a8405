package podsync

import (
	"context"
	"slices"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// An imageVolume is the image spec of an image volume, or the error from pulling it.
type imageVolume struct {
	spec *runtimeapi.ImageSpec
	err  error
}

// pullVolumes pulls the images that a container mounts as volumes, each at most once per sync. A
// container does not wait for image volumes that it does not mount. ran is whether it has run before.
func (r *run) pullVolumes(ctx context.Context, c *v1.Container, ran bool) error {
	for i := range c.VolumeMounts {
		source := r.imageSource(c.VolumeMounts[i].Name)
		if source == nil {
			continue
		}
		if err := r.node.CheckImageVolumes(); err != nil {
			return r.configError(c, err)
		}
		v, pulled := r.imageVolumes[c.VolumeMounts[i].Name]
		if !pulled {
			v = r.pullVolume(ctx, source, history{ran: ran})
			if ctx.Err() != nil {
				return ctx.Err()
			}
			if r.imageVolumes == nil {
				r.imageVolumes = map[string]imageVolume{}
			}
			r.imageVolumes[c.VolumeMounts[i].Name] = v
		}
		if v.err != nil {
			return v.err
		}
	}
	return nil
}

// imageSource returns the source of an image volume, or nil for any other volume.
func (r *run) imageSource(volume string) *v1.ImageVolumeSource {
	i := slices.IndexFunc(r.pod.Spec.Volumes, func(v v1.Volume) bool { return v.Name == volume })
	if i < 0 {
		return nil
	}
	return r.pod.Spec.Volumes[i].Image
}

// pullVolume pulls a volume's image. It passes a container without a name, so that the events refer to the
// pod.
func (r *run) pullVolume(ctx context.Context, source *v1.ImageVolumeSource, past history) imageVolume {
	handler, err := r.handler(ctx)
	if err != nil {
		return imageVolume{err: err}
	}
	image, err := r.s.puller.ensureForStart(ctx, r.pod, &v1.Container{Image: source.Reference, ImagePullPolicy: source.PullPolicy}, r.sandbox, past)
	if err != nil {
		return imageVolume{err: err}
	}
	return imageVolume{spec: &runtimeapi.ImageSpec{
		Image: image.ref, UserSpecifiedImage: source.Reference, RuntimeHandler: handler, Annotations: r.pod.Annotations,
	}}
}
