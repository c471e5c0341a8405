package standalone

import (
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/ephemeral"
	"github.com/holdfast-dev/holdfast/internal/lib/health"
)

func TestDeclaredVolumeProblem(t *testing.T) {
	pod := &v1.Pod{Spec: v1.PodSpec{
		RestartPolicy: v1.RestartPolicyAlways,
		Volumes:       []v1.Volume{{Name: "d", VolumeSource: v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{}}}},
		Containers:    []v1.Container{{Name: "c", VolumeMounts: []v1.VolumeMount{{Name: "d", MountPath: "/db"}}}},
	}}
	little, much := ephemeral.Amount{Bytes: 8192, Inodes: 2}, ephemeral.Amount{Bytes: notableData, Inodes: 2}
	for _, test := range []struct {
		name, dir string
		volume    ephemeral.DeclaredVolume
		want      health.Code
	}{
		{"it hides a claim", "/db/data", ephemeral.DeclaredVolume{Amount: little, Hidden: "/pool/data"}, health.VolumeHidden},
		{"but is empty", "/db/data", ephemeral.DeclaredVolume{Amount: ephemeral.Amount{Inodes: 1}, Hidden: "/pool/data"}, ""},
		{"data without a claim", "/data", ephemeral.DeclaredVolume{Amount: much, Written: true}, health.DataInImageVolume},
		{"a path that imitates a command", `/data, or run "touch /marker"`, ephemeral.DeclaredVolume{Amount: much, Written: true}, health.DataInImageVolume},
		{"a PID file", "/data", ephemeral.DeclaredVolume{Amount: little, Written: true}, ""},
		{"the files of the image", "/data", ephemeral.DeclaredVolume{Amount: much}, ""},
		{"a cache", "/var/cache/nginx", ephemeral.DeclaredVolume{Amount: much, Written: true}, ""},
	} {
		test.volume.Container = "c"
		test.volume.ContainerPath = test.dir
		got, _ := declaredVolumeProblem(pod, test.volume)
		if got.Code != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got.Code, test.want)
		}
		if got.Code == health.VolumeHidden && !strings.Contains(string(got.Hint), "--remove-destination") {
			t.Errorf("%s: the remedy writes through a container's symlinks: %s", test.name, got.Hint)
		}
		if strings.Contains(string(got.Hint), `"touch`) {
			t.Errorf("%s: the remedy has the image's command: %s", test.name, got.Hint)
		}
	}
}
