package succession

import (
	"fmt"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

func TestLargeRecordHasAllData(t *testing.T) {
	var c v1.Container
	for i := range 2000 {
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "v", SubPath: fmt.Sprintf("%0100d", i)})
	}
	claim := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}
	pod := &v1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db-0"},
		Spec:       v1.PodSpec{Containers: []v1.Container{c}, Volumes: []v1.Volume{{Name: "v", VolumeSource: claim}}},
	}

	status := &observed.Status{Sandboxes: []*runtimeapi.PodSandboxStatus{{Annotations: Annotate(nil, pod)}}}
	got := orphanOf(&observed.Pod{Name: pod.Name}, status).Data
	if len(got) != len(c.VolumeMounts) || !slices.Equal(got, WriterOf(pod).Data) {
		t.Errorf("the record has %d locations, want all %d", len(got), len(c.VolumeMounts))
	}
}
