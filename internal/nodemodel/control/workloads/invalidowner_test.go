package workloads

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Each problem of a pod repeats the name of its workload.
func TestOwnerThatCannotExistIsIgnored(t *testing.T) {
	owner := metav1.OwnerReference{Kind: "Deployment", Name: strings.Repeat("n", 254), Controller: new(true)}
	pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "web", Name: "p", OwnerReferences: []metav1.OwnerReference{owner}}}

	if got, want := (Owners{}).OfPod(pod), Ref("Pod", pod); got != want {
		t.Errorf("a pod: got %v, want %v", got, want)
	}
	if got, want := ownerOfKind(pod, "ReplicaSet", "Deployment"), Ref("ReplicaSet", pod); got != want {
		t.Errorf("a ReplicaSet: got %v, want %v", got, want)
	}
}
