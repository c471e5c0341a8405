package imagegate

import (
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

func TestImageVolumes(t *testing.T) {
	withVolume := func(image string, mounts ...v1.VolumeMount) manifest.Document {
		return manifest.Document{Object: &v1.Pod{Spec: v1.PodSpec{
			Containers: []v1.Container{{Image: "app", VolumeMounts: mounts}},
			Volumes:    []v1.Volume{{Name: "v", VolumeSource: v1.VolumeSource{Image: &v1.ImageVolumeSource{Reference: image}}}},
		}}}
	}
	mount := v1.VolumeMount{Name: "v"}
	for name, test := range map[string]struct {
		edit manifest.Edit
		want int
	}{
		"a new image":         {manifest.Edit{Old: withVolume("v1", mount), New: withVolume("v2", mount)}, 1},
		"an unused new image": {manifest.Edit{Old: withVolume("v1"), New: withVolume("v2")}, 0},
		"its first mount":     {manifest.Edit{Old: withVolume("v1"), New: withVolume("v1", mount)}, 1},
	} {
		if got := newImages(test.edit); len(got) != test.want {
			t.Errorf("%s: the edit waits for %v, want %d images", name, got, test.want)
		}
	}
}
