package pinning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// SameImage reports whether a reference, as written in a pod, names an imported image. imported is fully
// qualified.
func SameImage(written, imported string) bool {
	name, err := reference.ParseDockerRef(written)
	return err == nil && name.String() == imported
}

// needsPin reports whether a reference has no digest, and is not that of a built-in image.
func (p *Pinner) needsPin(image string) bool {
	return !strings.Contains(image, "@") && !slices.ContainsFunc(p.cfg.BuiltIn, func(name string) bool { return SameImage(image, name) })
}

// Resolve makes an image available and returns its digest: exactly r.Digest if that is set, and otherwise
// the result of the container's pull policy. The digest is "" if pinning is off, or the image needs no pin.
func (p *Pinner) Resolve(ctx context.Context, r Request) (digest string, err error) {
	image := r.Container.Image
	if !p.cfg.Enabled || !p.needsPin(image) {
		r.Digest = ""
		_, err := p.cfg.Kubelet.PrefetchImage(ctx, r)
		return "", err
	}
	if p.isUpdate(ctx, r) {
		// A pull by digest would leave the local tag behind. A pod without a pin could then start the
		// older version, on data that the newer version has migrated.
		if _, err := p.cfg.Kubelet.PrefetchImage(ctx, byTag(r)); err != nil {
			return "", err
		}
	}
	local, err := p.cfg.Kubelet.PrefetchImage(ctx, r)
	if err != nil {
		return "", err
	}
	return cmp.Or(r.Digest, p.digestOf(image, local)), nil
}

// isUpdate reports whether r.Digest is not on the node yet, and is the digest of the tag in its registry.
// It ignores errors, which the pull by digest reports.
func (p *Pinner) isUpdate(ctx context.Context, r Request) bool {
	if r.Digest == "" || neverPulled(&r.Container) {
		return false
	}
	for _, name := range imagepin.Names(Digests{r.Container.Image: r.Digest}) {
		if local, _ := p.cfg.Kubelet.LocalImage(ctx, name); local != nil {
			return false
		}
	}
	remote, _ := p.remoteDigest(ctx, r)
	return remote == r.Digest
}

func neverPulled(c *v1.Container) bool {
	return c.ImagePullPolicy == v1.PullNever || criconfig.IsLocal(c.Image)
}

// byTag returns a request that pulls the tag of r.
func byTag(r Request) Request {
	r.Digest = ""
	r.Container.ImagePullPolicy = v1.PullAlways
	return r
}

// Latest returns the digest that an image's tag has now, or "" if the image needs no pin. For an image
// that was imported or is never pulled, that is the local tag. Latest changes nothing on the node, unless
// it has to pull the image; see [Config.LookUp].
func (p *Pinner) Latest(ctx context.Context, r Request) (digest string, err error) {
	image := r.Container.Image
	if !p.needsPin(image) {
		return "", nil
	}
	if neverPulled(&r.Container) {
		digest, err := p.localDigest(ctx, image, image)
		if err == nil && digest == "" {
			return "", fmt.Errorf("image %q is not on the node, and is never pulled", image)
		}
		return digest, err
	}

	imported, err := p.cfg.Kubelet.ImportedImage(ctx, image)
	if err != nil {
		return "", err
	}
	if imported != nil {
		return p.digestOf(image, imported), nil
	}

	digest, err = p.remoteDigest(ctx, r)
	if errors.Is(err, errors.ErrUnsupported) {
		return p.Resolve(ctx, byTag(r))
	}
	return digest, err
}

// remoteDigest returns the digest of a tag in its registry.
func (p *Pinner) remoteDigest(ctx context.Context, r Request) (string, error) {
	if p.cfg.LookUp == nil {
		return "", errors.ErrUnsupported
	}
	image := r.Container.Image
	query := registries.Query{Image: image, IsPresent: func(digest string) bool {
		local, _ := p.cfg.Kubelet.LocalImage(ctx, imagepin.Reference(image, digest)) // an error recurs below
		return local != nil
	}}
	for _, c := range p.cfg.Kubelet.PullCredentials(ctx, r) {
		query.Credentials = append(query.Credentials, c.Auth)
	}
	target, err := p.cfg.LookUp(ctx, query)
	if err != nil {
		return "", err
	}

	for _, ref := range append(target.IDs, imagepin.Reference(image, target.Digest)) {
		digest, err := p.localDigest(ctx, image, ref)
		if err != nil {
			return "", err
		}
		// An image that has only its ID came from elsewhere, and could not be pulled again by that.
		if digest != "" && digest != ref {
			return digest, nil
		}
	}
	return target.Digest, nil
}

// localDigest returns the digest that pins image to the local image ref, or "" if that is absent.
func (p *Pinner) localDigest(ctx context.Context, image, ref string) (string, error) {
	local, err := p.cfg.Kubelet.LocalImage(ctx, ref)
	if local == nil {
		return "", err
	}
	return p.digestOf(image, local), nil
}

// Running returns the digests that a pod is pinned to, or else that its containers have run. It omits the
// images that need no pin or whose digest is not known yet, and all images if pinning is off.
func (p *Pinner) Running(ctx context.Context, pod *v1.Pod) Digests {
	if !p.cfg.Enabled {
		return nil
	}
	pins := imagepin.Of(pod)
	digests := Digests{}
	for _, c := range imageUsers(pod) {
		if !p.needsPin(c.Image) {
			continue
		}
		digest := cmp.Or(digests[c.Image], pins[c.Image])
		if ref := lastImage(pod, &c); digest == "" && ref != "" {
			var err error
			digest, err = p.localDigest(ctx, c.Image, ref)
			if err != nil {
				p.cfg.Log.Debug("cannot inspect the image of a pod", "image", ref, "err", err)
			}
		}
		if digest != "" {
			digests[c.Image] = digest
		}
	}
	return digests
}

// lastImage returns the runtime's reference to the image that one of imageUsers has used, or "".
func lastImage(pod *v1.Pod, c *v1.Container) string {
	if c.Name == "" && pod.Status.Phase == v1.PodRunning {
		return c.Image // the status omits the images of volumes, but their pull has set the local tag
	}
	for _, status := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if status.Name == c.Name {
			return status.ImageID
		}
	}
	return ""
}
