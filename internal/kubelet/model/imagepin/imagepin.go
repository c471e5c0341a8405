// Package imagepin describes pins. A pin is the digest that a pod runs in place of an image's tag.
//
// The digest is that of an index or manifest in the image's repository, by which a registry serves it.
// An image from an archive in Docker's legacy format has no such digest, and is pinned by its ID.
//
// The runtime's flag "pinned", which exempts an image from garbage collection, is unrelated.
package imagepin

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// Annotation holds a pod's pins: a JSON object that maps images, as the pod names them, to digests.
const Annotation = "holdfast.dev/image-digests"

// Of returns a pod's pins. A malformed annotation pins nothing.
func Of(pod *v1.Pod) map[string]string {
	var pins map[string]string
	if err := json.Unmarshal([]byte(pod.Annotations[Annotation]), &pins); err != nil {
		return nil
	}
	for image, digest := range pins {
		if _, err := reference.Parse(image + "@" + digest); err != nil {
			return nil
		}
	}
	return pins
}

// Encode returns the value of the Annotation.
func Encode(pins map[string]string) string {
	data, _ := json.Marshal(pins) // cannot fail for strings
	return string(data)
}

// Reference returns an image's name with a digest in place of its tag. A short name stays short,
// because pull records are keyed by the name as written.
func Reference(image, digest string) string {
	if i := strings.LastIndexAny(image, ":/"); i >= 0 && image[i] == ':' {
		image = image[:i]
	}
	return image + "@" + digest
}

// Names returns the names under which the runtime may list the images of pins.
func Names(pins map[string]string) []string {
	var names []string
	for image, digest := range pins {
		names = append(names, Reference(image, digest), digest)
	}
	return names
}

// Digests returns all digests that pin image to a local image. The last is the ID, which cannot be pulled.
func Digests(image string, local *runtimeapi.Image) []string {
	var digests []string
	for _, name := range local.GetRepoDigests() {
		if _, digest, ok := strings.Cut(name, "@"); ok && SameRepository(name, image) {
			digests = append(digests, digest)
		}
	}
	slices.Sort(digests)
	// CRI-O omits the algorithm.
	return append(digests, "sha256:"+strings.TrimPrefix(local.GetId(), "sha256:"))
}

// SameRepository reports whether two references differ at most in spelling, tag and digest.
func SameRepository(a, b string) bool {
	first, err := reference.ParseNormalizedNamed(a)
	if err != nil {
		return false
	}
	second, err := reference.ParseNormalizedNamed(b)
	return err == nil && first.Name() == second.Name()
}
