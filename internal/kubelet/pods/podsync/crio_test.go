package podsync

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/images/pullauth"
)

func TestPrivateImageWithCRIO(t *testing.T) {
	w := newAuthWorld(t, pullauth.Policy{}, nil)
	w.fake.ImitateCRIO()
	if err := w.ensure("owner", "a", v1.PullIfNotPresent); err != nil {
		t.Fatal(err)
	}
	if err := w.ensure("stranger", "", v1.PullNever); err == nil {
		t.Error("a pod without credentials may use the image")
	}
	if err := w.ensure("colleague", "a", v1.PullNever); err != nil {
		t.Errorf("a pod with the same secret: %v", err)
	}
}
