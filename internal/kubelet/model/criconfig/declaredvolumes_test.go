package criconfig

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	v1 "k8s.io/api/core/v1"
)

func TestCoveringMounts(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{Volumes: []v1.Volume{
		{Name: "claim", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{}}},
		{Name: "host", VolumeSource: v1.VolumeSource{HostPath: &v1.HostPathVolumeSource{}}},
		{Name: "scratch"},
	}}}
	c := &v1.Container{VolumeMounts: []v1.VolumeMount{
		{Name: "scratch", MountPath: "/db/tmp"},
		{Name: "claim", MountPath: "/db/"},
		{Name: "claim", MountPath: "/ro", ReadOnly: true},
		{Name: "claim", MountPath: "/each", SubPathExpr: "$(POD)"},
		{Name: "host", MountPath: "/srv", SubPath: "app"},
	}}
	for dir, want := range map[string][]v1.VolumeMount{
		"/db/data/": {{Name: "claim", MountPath: "/db/data", SubPath: "data"}},
		"srv/a/b":   {{Name: "host", MountPath: "/srv/a/b", SubPath: "app/a/b"}},
		"/each/a":   {{Name: "claim", MountPath: "/each/a", SubPathExpr: "$(POD)/a"}},
		"/db":       nil,
		"/db2/data": nil,
		"/db/tmp/a": nil,
		"/ro/a":     nil,
	} {
		if diff := cmp.Diff(CoveringMounts(pod, c, []string{dir}), want); diff != "" {
			t.Errorf("VOLUME %s (-got +want):\n%s", dir, diff)
		}
	}
}
