package criconfig

import (
	"fmt"
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"
)

// Image returns the reference to pass to the runtime: ref, with the tag latest added if it has
// neither tag nor digest. A short name is left for the runtime to resolve.
func Image(ref string) (string, error) {
	named, err := reference.ParseNormalizedNamed(ref)
	if err != nil {
		return "", fmt.Errorf("couldn't parse image name %q: %w", ref, err)
	}
	if reference.IsNameOnly(named) {
		ref += ":latest"
	}
	return ref, nil
}

// Images returns the images of a pod's containers and volumes, possibly with duplicates.
func Images(pod *v1.Pod) []string {
	var refs []string
	for _, list := range [][]v1.Container{pod.Spec.InitContainers, pod.Spec.Containers} {
		for i := range list {
			refs = append(refs, list[i].Image)
		}
	}
	for i := range pod.Spec.EphemeralContainers {
		refs = append(refs, pod.Spec.EphemeralContainers[i].Image)
	}
	for i := range pod.Spec.Volumes {
		if image := pod.Spec.Volumes[i].Image; image != nil {
			refs = append(refs, image.Reference)
		}
	}
	return refs
}

// UsesAnyImage reports whether a pod uses any of refs, which are fully qualified image names.
func UsesAnyImage(pod *v1.Pod, refs []string) bool {
	return slices.ContainsFunc(Images(pod), func(image string) bool {
		ref, err := reference.ParseDockerRef(image)
		return err == nil && slices.Contains(refs, ref.String())
	})
}

// localRegistry is the registry host in the names of the images bundled with a node. No such
// registry exists, so the pull policy Always means IfNotPresent for these images. Always is the API's
// default for the tag latest.
const localRegistry = "holdfast.local"

// IsLocal reports whether an image is bundled with the node.
func IsLocal(image string) bool {
	named, err := reference.ParseNormalizedNamed(image)
	return err == nil && reference.Domain(named) == localRegistry
}

// PullPolicy returns a container's effective pull policy. The default is Always for the tag latest
// and IfNotPresent otherwise.
func PullPolicy(c *v1.Container) v1.PullPolicy {
	switch {
	case c.ImagePullPolicy != "" && c.ImagePullPolicy != v1.PullAlways:
		return c.ImagePullPolicy
	case IsLocal(c.Image):
		return v1.PullIfNotPresent
	case c.ImagePullPolicy != "":
		return c.ImagePullPolicy
	}
	ref, err := Image(c.Image)
	if err == nil && !strings.Contains(ref, "@") && strings.HasSuffix(ref, ":latest") {
		return v1.PullAlways
	}
	return v1.PullIfNotPresent
}
