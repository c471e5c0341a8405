package podsync

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/imagepin"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// ensureForStart returns the image with which a container starts: the image that its pod is pinned to
// (see package imagepin), or else the image of its tag. past describes the container's earlier runs. The
// error is a *startError or ctx's error.
func (p *puller) ensureForStart(ctx context.Context, pod *v1.Pod, c *v1.Container, sandbox *runtimeapi.PodSandboxConfig, past history) (pulled, error) {
	q := request{pod: pod, c: c, sandbox: sandbox, past: past}
	if p.pins {
		q.pin = imagepin.Of(pod)[c.Image]
	}
	got, err := p.ensure(ctx, q)
	if q.pin == "" || !p.pinIsLost(ctx, q, err) {
		return got, err
	}

	p.events.container(pod, c.Name, v1.EventTypeWarning, reason.PinnedImageLost,
		fmt.Sprintf("Image %q is pinned to %s, which is neither on the node nor in a registry; using the tag", c.Image, q.pin))
	q.pin = ""
	return p.ensure(ctx, q)
}

// pinIsLost reports whether err means that waiting will not bring the pinned image back. An outage of a
// registry does not, because the tag may have moved to a version that migrates data.
func (p *puller) pinIsLost(ctx context.Context, q request, err error) bool {
	failed, ok := errors.AsType[*startError](err)
	if !ok || failed.wait.Reason == reason.ImageInspectError {
		return false
	}
	if failed.wait.Reason == reason.ErrImageNeverPull || criconfig.IsLocal(q.c.Image) {
		return true
	}
	// The CRI carries only the runtime's message. These are containerd's and CRI-O's.
	if strings.Contains(failed.wait.Message, q.pin+": not found") || strings.Contains(failed.wait.Message, "manifest unknown") {
		return true
	}
	// The registry in the name of an imported image need not exist.
	imported, _ := p.importedImage(ctx, q.c.Image) // a second error adds no information
	return imported != nil
}

// localImage returns the requested image if the runtime has it, and whether the pod may use it without
// a pull.
func (p *puller) localImage(ctx context.Context, q *request) (image *runtimeapi.Image, allowed bool, err error) {
	image, err = p.runtime.Image(ctx, q.ref)
	if image != nil {
		return image, p.authorizer.allows(q, image), nil
	}
	if err != nil || q.pin == "" {
		return nil, false, err
	}

	image, err = p.runtime.Image(ctx, q.pin)
	if image == nil {
		return nil, false, err
	}
	if slices.ContainsFunc(image.GetRepoTags(), func(tag string) bool { return imagepin.SameRepository(tag, q.ref) }) {
		return image, p.authorizer.allows(q, image), nil
	}
	// Nothing connects this ID with the repository, whose exemptions from verification must not extend
	// to other images. The pod gets the access of a pod that names the ID.
	byID := &request{c: &v1.Container{Image: q.pin}, ref: q.pin, credentials: q.credentials}
	return image, p.authorizer.allows(byID, image), nil
}

// importedImage returns the local image of a name if it was loaded or comes from an archive, or nil.
func (p *puller) importedImage(ctx context.Context, name string) (*runtimeapi.Image, error) {
	image, err := p.runtime.Image(ctx, name)
	if image == nil {
		return nil, err
	}
	if len(image.GetRepoDigests()) == 0 { // every pull leaves a digest
		return image, nil
	}
	if !image.GetPinned() {
		return nil, nil
	}

	// The images of a list are exempt from garbage collection too, but they were pulled.
	record, _, err := p.authorizer.records.Lookup(name, image.GetId(), nil)
	if err != nil {
		return nil, fmt.Errorf("read the pull record of %q: %w", name, err)
	}
	if record != nil {
		for pulledAs := range record.CredentialMapping {
			if imagepin.SameRepository(pulledAs, name) {
				return nil, nil
			}
		}
	}
	return image, nil
}
