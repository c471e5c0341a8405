package pinning

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/lib/retry"
	"github.com/holdfast-dev/holdfast/internal/runtimehost/registries"
)

// An update is not repeated later, so it waits 11 to 22 seconds for a registry that throttles or is overloaded.
const (
	maxLatestAttempts = 5
	minLatestBackoff  = 2 * time.Second
	maxLatestBackoff  = 8 * time.Second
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
	local, err := p.cfg.Kubelet.PrefetchImage(ctx, r)
	if err != nil {
		return "", err
	}
	return cmp.Or(r.Digest, p.digestOf(image, local)), nil
}

func neverPulled(c *v1.Container) bool {
	return c.ImagePullPolicy == v1.PullNever || criconfig.IsLocal(c.Image)
}

// Latest pulls an image's tag and returns its digest, or "" if the image needs no pin. For an image that was
// imported or is never pulled, it returns the digest of the local tag.
//
// The runtime makes all requests, so the node can update whatever it can pull, and downloads a manifest
// only once. The pull also moves the local tag. Otherwise a pod without a pin could start the older version,
// on data that the newer version has migrated.
func (p *Pinner) Latest(ctx context.Context, r Request) (digest string, err error) {
	return p.latest(ctx, r, p.pullTag)
}

// Peek returns what Latest would return, for a dry run. It changes nothing on the node, unless only a pull
// can resolve the tag; see [Config.LookUp].
func (p *Pinner) Peek(ctx context.Context, r Request) (digest string, err error) {
	digest, err = p.latest(ctx, r, p.lookUpTag)
	if errors.Is(err, errors.ErrUnsupported) {
		return p.pullTag(ctx, r)
	}
	return digest, err
}

// latest returns the digest of a tag. It calls remote if the image comes from a registry.
func (p *Pinner) latest(ctx context.Context, r Request, remote func(context.Context, Request) (string, error)) (string, error) {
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
	for attempt := 1; ; attempt++ {
		digest, err := remote(ctx, r)
		if err == nil || attempt == maxLatestAttempts || !pullerror.MayBeBrief(err) {
			return digest, err
		}
		p.cfg.Log.Warn("cannot resolve a tag; retrying", "image", image, "err", err)
		if !retry.Sleep(ctx, retry.JitteredBackoff(attempt, minLatestBackoff, maxLatestBackoff)) {
			return "", err
		}
	}
}

// pullTag pulls a tag, and returns its digest. It fails during an outage of the registry, because the local
// tag would pass for the latest image.
func (p *Pinner) pullTag(ctx context.Context, r Request) (string, error) {
	r.Digest = ""
	r.Container.ImagePullPolicy = v1.PullAlways
	r.NoFallback = true
	return p.Resolve(ctx, r)
}

// lookUpTag returns the digest of a tag in its registry, without a pull.
func (p *Pinner) lookUpTag(ctx context.Context, r Request) (string, error) {
	if p.cfg.LookUp == nil {
		return "", errors.ErrUnsupported
	}
	image := r.Container.Image
	query := registries.Query{Image: image, IsPresent: func(digest string) bool {
		local, _ := p.cfg.Kubelet.LocalImage(ctx, imagepin.Reference(image, digest)) // an error recurs below
		return local != nil
	}}
	credentials := p.cfg.Kubelet.PullCredentials(ctx, r)
	for _, c := range credentials {
		query.Credentials = append(query.Credentials, c.Auth)
	}
	target, err := p.cfg.LookUp(ctx, query)
	if err != nil {
		for _, c := range credentials { // Each has been tried.
			err = pullerror.WithCredentials(err, c.Origin)
		}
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

// Running returns the digests that a pod is pinned to, or else that its containers have run: a pod whose
// pinned image is lost runs its tag. Running omits the images
// that need no pin or whose digest is not known yet, and all images if pinning is off.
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
		if ref := lastImage(pod, &c); ref != "" && (digest == "" || p.IsMissing(ctx, c.Image, digest)) {
			ran, err := p.localDigest(ctx, c.Image, ref)
			if err != nil {
				p.cfg.Log.Debug("cannot inspect the image of a pod", "image", ref, "err", err)
			}
			digest = cmp.Or(ran, digest)
		}
		if digest != "" {
			digests[c.Image] = digest
		}
	}
	return digests
}

// IsMissing reports whether the node is known to lack the image of a pin.
func (p *Pinner) IsMissing(ctx context.Context, image, digest string) bool {
	for _, name := range imagepin.Names(Digests{image: digest}) {
		if local, err := p.cfg.Kubelet.LocalImage(ctx, name); local != nil || err != nil {
			return false
		}
	}
	return true
}

// IsAmong reports whether the image of a pin is the image of one of some other pins. An image can have several
// digests: if it was loaded in Docker's legacy format, it has only its ID at first, and gains another by a restore.
func (p *Pinner) IsAmong(ctx context.Context, image, digest string, others []string) bool {
	if len(others) == 0 {
		return false
	}
	digests := []string{digest}
	// After an error, the digest itself decides.
	if local, _ := p.cfg.Kubelet.LocalImage(ctx, imagepin.Reference(image, digest)); local != nil {
		digests = append(digests, imagepin.Digests(image, local)...)
	}
	return slices.ContainsFunc(digests, func(d string) bool { return slices.Contains(others, d) })
}

// Local returns the digest that a tag has on the node, or "" if the image is absent or needs no pin.
func (p *Pinner) Local(ctx context.Context, image string) (string, error) {
	if !p.needsPin(image) {
		return "", nil
	}
	return p.localDigest(ctx, image, image)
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
