package cri

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Pull pulls an image and returns the runtime's reference to it. auth may be nil. sandbox is the
// configuration of the pod that needs the image. As upstream, a pull has no timeout: only the runtime
// can tell a slow one from one that has stalled.
func (r *Runtime) Pull(ctx context.Context, ref string, auth *runtimeapi.AuthConfig, sandbox *runtimeapi.PodSandboxConfig) (imageRef string, err error) {
	if auth.GetIdentityToken() != "" && auth.GetPassword() == "" {
		// "docker login" stores a user name beside the token. Given a user name, containerd would ignore
		// the token.
		auth = proto.CloneOf(auth)
		auth.Username = ""
	}
	got, err := r.images.PullImage(ctx, &runtimeapi.PullImageRequest{
		Image:         &runtimeapi.ImageSpec{Image: ref, Annotations: sandbox.GetAnnotations()},
		Auth:          auth,
		SandboxConfig: sandbox,
	})
	if err != nil {
		return "", fmt.Errorf("pull %q: %w", ref, translate(err))
	}
	if got.GetImageRef() == "" {
		return "", fmt.Errorf("pull %q: the runtime returned no image reference", ref)
	}
	return got.GetImageRef(), nil
}
