package podsync

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
)

// A Candidate is a container of a pod that does not exist yet.
type Candidate struct {
	Pod       *v1.Pod
	Container v1.Container
	// Secrets are pull secrets that are not applied yet. They take precedence over those of the same
	// name in the API.
	Secrets []*v1.Secret
	// Digest, if set, selects the image in place of its tag; see package imagepin.
	Digest string
	// NoFallback makes a failed pull an error even if the node has an image of that tag.
	NoFallback bool
}

// Prefetch makes a candidate's image available, with the pod's credentials and pull policy, and returns
// the image. It makes one attempt and leaves backoff to the caller.
func (s *Syncer) Prefetch(ctx context.Context, c Candidate) (*runtimeapi.Image, error) {
	// Pull state is tracked by UID, and must be shared neither with a running version of the pod nor
	// with another call.
	pod := *c.Pod
	pod.UID = types.UID(rand.Text())
	defer s.puller.forget(pod.UID)
	defer s.starts.forget(pod.UID)

	got, err := s.puller.ensure(ctx, request{pod: &pod, c: &c.Container, secrets: c.Secrets, pin: c.Digest, noFallback: c.NoFallback})
	if failed, ok := errors.AsType[*startError](err); ok {
		return nil, errors.New(failed.wait.Message)
	}
	if err != nil {
		return nil, err
	}

	image, err := s.puller.runtime.Image(ctx, got.ref)
	if err == nil && image == nil {
		return nil, fmt.Errorf("image %q is gone after it was pulled", c.Container.Image)
	}
	return image, err
}

// Credentials returns the credentials with which Prefetch would pull, in order.
func (s *Syncer) Credentials(ctx context.Context, c Candidate) []criconfig.Credential {
	all, _ := s.puller.keyring.credentials(ctx, c.Pod, c.Container.Image, c.Secrets)
	return all
}

// ImportedImage returns the local image of a name if it was loaded or comes from an archive, or nil.
func (s *Syncer) ImportedImage(ctx context.Context, name string) (*runtimeapi.Image, error) {
	return s.puller.importedImage(ctx, name)
}
