package workload

import (
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestClaims(t *testing.T) {
	claim := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	pod := &v1.Pod{Spec: v1.PodSpec{Volumes: []v1.Volume{
		{Name: "scratch", VolumeSource: v1.VolumeSource{Ephemeral: &v1.EphemeralVolumeSource{}}},
		{Name: "first", VolumeSource: claim},
		{Name: "second", VolumeSource: claim},
		{Name: "tmp", VolumeSource: v1.VolumeSource{EmptyDir: &v1.EmptyDirVolumeSource{}}},
	}}}
	pod.Name = "web"

	if got, want := Claims(pod), []string{"web-scratch", "data"}; !slices.Equal(got, want) {
		t.Errorf("Claims() = %q, want %q", got, want)
	}
	if got, want := PersistentClaims(&pod.Spec), []string{"data"}; !slices.Equal(got, want) {
		t.Errorf("PersistentClaims() = %q, want %q", got, want)
	}
}
