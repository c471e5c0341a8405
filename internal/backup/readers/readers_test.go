package readers

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestWhichPodsAreRestarted(t *testing.T) {
	cfg := Config{
		Affects:  func(volume, _ string) bool { return slices.Contains([]string{"web/whole", "web/part"}, volume) },
		Excludes: func(claim string) bool { return claim == "web/whole" },
	}
	for name, test := range map[string]struct {
		claims []string
		want   bool
	}{
		"a part is replaced":          {[]string{"part"}, true},
		"nothing is replaced":         {[]string{"other"}, false},
		"it waits for its claim":      {[]string{"whole"}, false},
		"it waits for a second claim": {[]string{"part", "whole"}, false},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: make([]corev1.Container, 1)}, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
		pod.Namespace = "web"
		for _, claim := range test.claims {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: claim, VolumeSource: source})
			pod.Spec.Containers[0].VolumeMounts = append(pod.Spec.Containers[0].VolumeMounts, corev1.VolumeMount{Name: claim, ReadOnly: true})
		}
		if got := cfg.reads(pod); got != test.want {
			t.Errorf("%s: got %t, want %t", name, got, test.want)
		}
	}
}
