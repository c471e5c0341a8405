package applier

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

func TestReleaseOfIgnoresInvalidNames(t *testing.T) {
	for release, isValid := range map[types.NamespacedName]bool{
		{Namespace: "shop", Name: "web.v2"}:              true,
		{Namespace: "shop", Name: "web,status=deployed"}: false,
		{Namespace: "shop", Name: "web ("}:               false,
		{Namespace: "shop"}:                              false,
		{Namespace: "../shop", Name: "web"}:              false,
		{Name: "web"}:                                    false,
	} {
		var want types.NamespacedName
		if isValid {
			want = release
		}
		annotations := map[string]string{releaseNamespaceAnnotation: release.Namespace, releaseNameAnnotation: release.Name}
		if got := ReleaseOf(&metav1.ObjectMeta{Annotations: annotations}); got != want {
			t.Errorf("%q: got %q, want %q", release, got, want)
		}
	}
}
