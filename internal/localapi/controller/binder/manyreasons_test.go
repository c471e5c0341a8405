package binder

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"
)

func TestInsufficientResourcesAreAllNamed(t *testing.T) {
	requests := corev1.ResourceList{}
	for i := range 100 {
		requests[corev1.ResourceName(fmt.Sprint("example.com/r", i))] = apiresource.MustParse("1")
	}
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Resources: corev1.ResourceRequirements{Requests: requests}}}}}
	node := &corev1.Node{Status: corev1.NodeStatus{Allocatable: corev1.ResourceList{corev1.ResourcePods: apiresource.MustParse("10")}}}

	if got := len(resourceReasons(pod, &snapshot{node: node})); got != 100 {
		t.Errorf("got %d reasons, want %d", got, 100)
	}
}

func TestMissingClaimsAreAllNamed(t *testing.T) {
	var pod corev1.Pod
	for i := range 100 {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: fmt.Sprint("c", i)}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: source})
	}

	if reasons, _ := planClaims(&pod, &snapshot{}); len(reasons) != 100 {
		t.Errorf("got %d reasons, want %d", len(reasons), 100)
	}
}

func TestTermsAreParsedOnce(t *testing.T) {
	const terms, pods = 100, 30
	var anti corev1.PodAntiAffinity
	for i := range terms {
		anti.RequiredDuringSchedulingIgnoredDuringExecution = append(anti.RequiredDuringSchedulingIgnoredDuringExecution, corev1.PodAffinityTerm{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": fmt.Sprint(i)}},
		})
	}
	preemptor := &corev1.Pod{Spec: corev1.PodSpec{Priority: ptr.To[int32](1), Affinity: &corev1.Affinity{PodAntiAffinity: &anti}}}
	node := testNode(func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelHostname: "node"} })
	running := slices.Repeat([]*corev1.Pod{{}}, pods)

	allocations := testing.AllocsPerRun(1, func() { selectVictims(preemptor, &snapshot{node: node, pods: running}, nil) })
	if allocations > 10*terms*pods {
		t.Errorf("got %v allocations for %d terms and %d pods", allocations, terms, pods)
	}
}
