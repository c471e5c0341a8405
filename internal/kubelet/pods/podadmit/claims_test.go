package podadmit

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/reason"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// An extended resource that a claim provides does not count against the node's allocatable.
func TestExtendedResourceClaim(t *testing.T) {
	const gpu = "example.com/gpu"
	newPod := func(claimed bool) *v1.Pod {
		one := v1.ResourceList{gpu: resource.MustParse("1")}
		pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{{Name: "main", Resources: v1.ResourceRequirements{Requests: one, Limits: one}}}}}
		pod.UID = "u"
		if claimed {
			pod.Status.ExtendedResourceClaimStatus = &v1.PodExtendedResourceClaimStatus{
				ResourceClaimName: "gpu",
				RequestMappings:   []v1.ContainerExtendedResourceRequest{{ContainerName: "main", ResourceName: gpu, RequestName: "r"}},
			}
		}
		return pod
	}
	node := Node{Node: &v1.Node{Status: v1.NodeStatus{Allocatable: v1.ResourceList{
		v1.ResourcePods: resource.MustParse("10"), gpu: resource.MustParse("1"),
	}}}}
	for name, tc := range map[string]struct{ claimed, otherClaimed, wantAdmitted bool }{
		"both from a device plugin": {},
		"the new pod has a claim":   {claimed: true, wantAdmitted: true},
		"the other pod has a claim": {otherClaimed: true, wantAdmitted: true},
	} {
		if got := Admit(node, newPod(tc.claimed), []*v1.Pod{newPod(tc.otherClaimed)}); (got == nil) != tc.wantAdmitted {
			t.Errorf("%s: rejection %v, want admitted: %t", name, got, tc.wantAdmitted)
		}
	}
}

// No scheduler allocates a claim to a static pod.
func TestStaticPodWithClaim(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{ResourceClaims: []v1.PodResourceClaim{{Name: "gpu", ResourceClaimName: new("gpu")}}}}
	pod.UID = "u"
	if got := Admit(Node{}, pod, nil); got != nil {
		t.Errorf("API pod: got %v, want it admitted", got)
	}
	pod.Annotations = map[string]string{staticpod.SourceAnnotation: staticpod.SourceFile}
	if got := Admit(Node{}, pod, nil); got == nil || got.Reason != reason.UnsupportedField {
		t.Errorf("static pod: got %v, want %s", got, reason.UnsupportedField)
	}
}
