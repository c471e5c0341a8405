package writers

import (
	"fmt"
	"math"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestClaimsOfReplicasCountOrAreReported(t *testing.T) {
	const mounts = 50
	var c v1.Container
	for i := range mounts {
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "data", SubPath: fmt.Sprint(i)})
	}
	for replicas, wantWarnings := range map[int32]int{maxReplicas: 0, maxReplicas + 1: 1, math.MaxInt32: 1} {
		set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{
			Replicas:             &replicas,
			Template:             v1.PodTemplateSpec{Spec: v1.PodSpec{Containers: []v1.Container{c}}},
			VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}},
		}}
		if got, want := len(podSetOf(set).written()), maxReplicas*mounts; got != want {
			t.Errorf("%d replicas: got %d locations, want %d", replicas, got, want)
		}
		if got := excessReplicas([]*appsv1.StatefulSet{set}); len(got) != wantWarnings {
			t.Errorf("%d replicas: got the warnings %v, want %d", replicas, got, wantWarnings)
		}
	}
}
