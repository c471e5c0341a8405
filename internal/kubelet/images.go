package kubelet

import (
	"context"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/imagegc"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/pods/podsync"
)

// PrefetchImage makes an image available to a pod that does not exist yet, and returns the image.
func (k *Kubelet) PrefetchImage(ctx context.Context, c podsync.Candidate) (*runtimeapi.Image, error) {
	return k.pods.syncer.Prefetch(ctx, c)
}

// PullCredentials returns the credentials with which PrefetchImage would pull, in order.
func (k *Kubelet) PullCredentials(ctx context.Context, c podsync.Candidate) []criconfig.Credential {
	return k.pods.syncer.Credentials(ctx, c)
}

// LocalImage returns the image that a name or ID refers to, or nil if the runtime has none.
func (k *Kubelet) LocalImage(ctx context.Context, ref string) (*runtimeapi.Image, error) {
	return k.env.runtime.client.Image(ctx, ref)
}

// ImportedImage is like LocalImage, but returns nil for an image that was pulled.
func (k *Kubelet) ImportedImage(ctx context.Context, name string) (*runtimeapi.Image, error) {
	return k.pods.syncer.ImportedImage(ctx, name)
}

// RetainImages exempts more images from garbage collection, which removes nothing while they are not
// known. It must be called before Run.
func (k *Kubelet) RetainImages(images func() (names []string, known bool)) {
	k.pods.retainedImages = images
}

// SetImageUsers makes garbage collection keep the images that workloads need while they have no pod. It must be
// called before Run.
func (k *Kubelet) SetImageUsers(users imagegc.Users) { k.reclaim.images.SetUsers(users) }
