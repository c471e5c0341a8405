package preflight

import (
	"context"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/apps/rollout"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// checkImages pulls the images of an edit that nothing else holds. A loss of data is reported without that delay, but
// the next attempt pulls, because a copy of the data is wasted if an image then holds the edit.
func (r *run) checkImages(ctx context.Context) error {
	if r.Pull == nil || len(r.found.holds) > 0 || (r.found.isHeld() && !r.LossReported) {
		return nil
	}
	if err := r.Pull(ctx, r.found); err != nil {
		return err
	}
	r.Pull = nil
	return r.checkData(ctx) // only a pulled image shows its VOLUME directories
}

// checkUsers holds an edit that stops a serving pod, if runAsNonRoot forbids the user of a new container.
func (r *run) checkUsers(ctx context.Context) error {
	if r.Pull != nil {
		return nil // until the pull, a tag may name another image
	}
	for _, next := range r.interrupted {
		if next.pod == nil {
			continue
		}
		// The admitted pod counts, because a webhook may set the user or replace the image.
		containers := slices.Concat(next.pod.Spec.InitContainers, next.pod.Spec.Containers)
		for _, image := range rollout.ImagesOf(next.doc) {
			i := slices.IndexFunc(containers, func(c v1.Container) bool { return c.Name == image.Container.Name && c.Image == image.Container.Image })
			if i < 0 || criconfig.CheckNonRoot(next.pod, &containers[i], criconfig.ImageUser{}) == nil {
				continue // it could start even if the image ran as root
			}
			for _, name := range r.History.NamesOf(image) {
				local, err := r.agent.LocalImage(ctx, name)
				if err != nil {
					return fmt.Errorf("inspect the image %s: %w", name, err)
				}
				if local != nil && criconfig.CheckNonRoot(next.pod, &containers[i], criconfig.UserOf(local)) != nil {
					r.hold(next.doc, image.Field, wouldNotStart+"container "+image.Container.Name+" has runAsNonRoot, but its user is root or is not a number",
						"set securityContext.runAsUser to a number other than 0, or remove runAsNonRoot")
				}
			}
		}
	}
	return nil
}
