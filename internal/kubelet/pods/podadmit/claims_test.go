package podadmit

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
)

// The scheduler may satisfy an extended resource with a claim, which only the status shows.
func TestExtendedResourceClaim(t *testing.T) {
	pod := &v1.Pod{Status: v1.PodStatus{ExtendedResourceClaimStatus: &v1.PodExtendedResourceClaimStatus{ResourceClaimName: "gpu"}}}
	pod.UID = "u"
	if got := Admit(Node{}, pod, nil); got == nil || got.Reason != reason.UnsupportedField {
		t.Errorf("got %v, want %s", got, reason.UnsupportedField)
	}
}
