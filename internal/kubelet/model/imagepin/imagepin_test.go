package imagepin

import (
	"strings"
	"testing"

	"github.com/distribution/reference"
	v1 "k8s.io/api/core/v1"
)

// FuzzOf checks that every accepted pin yields a valid reference to the same repository.
func FuzzOf(f *testing.F) {
	for _, image := range []string{"app", "app:1", "host:5000/app", "[::1]:5000/team/app:1", ""} {
		f.Add(Encode(map[string]string{image: "sha256:" + strings.Repeat("1", 64)}))
	}
	f.Add(`{"app": "other:1"}`)
	f.Fuzz(func(t *testing.T, annotation string) {
		var pod v1.Pod
		pod.Annotations = map[string]string{Annotation: annotation}
		for image, digest := range Of(&pod) {
			written, err := reference.Parse(image)
			if err != nil {
				t.Fatal(err)
			}
			got, err := reference.Parse(Reference(image, digest))
			if want := written.(reference.Named).Name() + "@" + digest; err != nil || got.String() != want {
				t.Errorf("got %v, %v, want %s", got, err, want)
			}
		}
	})
}
