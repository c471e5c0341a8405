package poddata

import (
	"fmt"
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

func TestLongSourceIsNotRepeated(t *testing.T) {
	for kind, sourceNamed := range map[string]func(string) corev1.VolumeSource{
		"claim web/": func(name string) corev1.VolumeSource {
			return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
		},
		"hostPath /srv/": func(name string) corev1.VolumeSource {
			return corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/" + name}}
		},
		"NFS export ": func(name string) corev1.VolumeSource {
			return corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: name, Path: "/"}}
		},
		"CSI volume ": func(name string) corev1.VolumeSource {
			return corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{VolumeAttributes: map[string]string{"k": name}}}
		},
	} {
		long := strings.Repeat("n", 10*maxSource)
		a := Written("web", podWithParts(sourceNamed(long+"a"), 1))[0]
		b := Written("web", podWithParts(sourceNamed(long+"b"), 1))[0]
		if len(a) > maxSource || !strings.HasPrefix(string(a), kind) || a.Overlaps(b) {
			t.Errorf("got %.400q and %.400q, want two short locations of the kind %q that do not overlap", a, b, kind)
		}
	}
}

func TestManyPartsCountAsTheirVolume(t *testing.T) {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}
	if got := len(Written("web", podWithParts(claim, maxParts))); got != maxParts {
		t.Errorf("at the limit: got %d locations, want %d", got, maxParts)
	}
	if got := Written("web", podWithParts(claim, maxParts+1)); len(got) != 1 || got[0] != Claim("web", "db") {
		t.Errorf("above the limit: got %d locations, want only the claim", len(got))
	}
}

func TestLongSubPathCountsAsItsVolume(t *testing.T) {
	pod := podWithParts(corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}, 1)
	pod.Containers[0].VolumeMounts[0].SubPath = strings.Repeat("s", maxSource+1)
	if got := Written("web", pod)[0]; got != Claim("web", "db") {
		t.Errorf("got a location of %d bytes, want the claim", len(got))
	}
}
