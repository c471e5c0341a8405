package writers

import (
	"fmt"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestLocationsOfReplicasAreBounded(t *testing.T) {
	written := func(replicas int32, mounts int) int {
		var c v1.Container
		for i := range mounts {
			c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "data", SubPath: fmt.Sprint(i)})
		}
		set := &appsv1.StatefulSet{Spec: appsv1.StatefulSetSpec{
			Replicas:             &replicas,
			Template:             v1.PodTemplateSpec{Spec: v1.PodSpec{Containers: []v1.Container{c}}},
			VolumeClaimTemplates: []v1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}},
		}}
		return len(podSetOf(set).written())
	}

	if got := written(250, 20); got != 250*20 {
		t.Errorf("a node full of replicas: got %d locations, want all %d", got, 250*20)
	}
	if got := written(1000, 200); got > 20_000 {
		t.Errorf("1000 replicas with 200 mounts: got %d locations, want at most 20000", got)
	}
}
