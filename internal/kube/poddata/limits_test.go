package poddata

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// podWithParts returns a pod that mounts n subPaths of one volume.
func podWithParts(source corev1.VolumeSource, n int) *corev1.PodSpec {
	var c corev1.Container
	for i := range n {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", SubPath: fmt.Sprint(i)})
	}
	return &corev1.PodSpec{Volumes: []corev1.Volume{{Name: "v", VolumeSource: source}}, Containers: []corev1.Container{c}}
}

func TestLargePodKeepsAllLocations(t *testing.T) {
	name := strings.Repeat("n", 5000)
	pod := podWithParts(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}, 2000)
	pod.Containers[0].VolumeMounts[0].SubPath = name

	written := Written("web", pod)
	if len(written) != 2000 || !slices.Contains(written, Claim("web", name).Join(name)) {
		t.Errorf("got %d locations, want 2000 in full", len(written))
	}
}

func TestPathBytes(t *testing.T) {
	name := strings.Repeat("n", 1000)
	for kind, source := range map[string]corev1.VolumeSource{
		"claim":     {PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}},
		"hostPath":  {HostPath: &corev1.HostPathVolumeSource{Path: "/srv/" + name}},
		"NFS":       {NFS: &corev1.NFSVolumeSource{Server: name, Path: "/"}},
		"CSI":       {CSI: &corev1.CSIVolumeSource{VolumeAttributes: map[string]string{"k": name}}},
		"ConfigMap": {ConfigMap: &corev1.ConfigMapVolumeSource{}},
	} {
		pod := podWithParts(source, 10)
		pod.InitContainers = pod.Containers
		actual := 0
		for _, m := range Mounts("web", pod) {
			actual += len(m.Location)
		}
		if got := PathBytes(pod); got > actual || got < actual*99/100 {
			t.Errorf("%s: got %d bytes, want about %d", kind, got, actual)
		}
	}
}
