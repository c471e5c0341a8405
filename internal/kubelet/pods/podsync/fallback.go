package podsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/pullerror"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

// errNoRegistry takes the place of a pull from holdfast.local, a name that any host on the local
// network could claim through multicast DNS.
func errNoRegistry(image string) error {
	return fmt.Errorf("image %q is not on this node, and images under holdfast.local are never pulled: import its archive", image)
}

// history is what is known about a container's earlier runs in its pod.
type history struct {
	ran   bool
	image string // the runtime's reference to the last run's image; empty if unknown or if the spec has changed
}

func (r *run) history(st start) history {
	if st.previous == nil {
		// Init containers are removed with their sandbox, but an existing regular container proves
		// that they ran.
		initialized := slices.ContainsFunc(r.pod.Spec.Containers, func(c v1.Container) bool { return r.status.Container(c.Name) != nil })
		if st.init && initialized {
			return history{ran: true}
		}
		// If the runtime has lost the container, its logs still show earlier attempts.
		return history{ran: r.attempt(st) > 0}
	}
	if st.previous.Hash != criconfig.Hash(st.container) {
		return history{}
	}
	return history{ran: true, image: cmp.Or(st.previous.ImageRef, st.previous.ImageID)}
}

// substitute returns the local image that replaces a failed pull under the policy Always, or nil.
// named is the image that has the requested name, or nil.
//
// A container that has run gets the image of its last run. Otherwise the pod must be authorized to use the
// named image, and one of three conditions must be met:
//
//   - The container has run.
//   - The image is pinned, as images from archives are.
//   - The registry has not rejected the pull.
func (p *puller) substitute(ctx context.Context, q *request, named *runtimeapi.Image, pullErr error) *runtimeapi.Image {
	if !p.fallback || q.noFallback || q.policy != v1.PullAlways {
		return nil
	}
	if errors.Is(pullErr, errQPS) || errors.Is(pullErr, observed.ErrSignatureValidation) {
		return nil
	}
	if q.past.image != "" {
		if last, _ := p.runtime.Image(ctx, q.past.image); last != nil { // a second error adds no information
			return last
		}
	}
	if named == nil {
		return nil
	}
	eligible := q.past.ran || named.GetPinned() || !pullerror.IsRejection(pullErr)
	if eligible && p.authorizer.allows(q, named) {
		return named
	}
	return nil
}
