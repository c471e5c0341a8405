package succession

import (
	"fmt"
	"slices"
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/poddata"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
	"github.com/holdfast-dev/holdfast/internal/kubelet/statuscache/observed"
)

func orphanWith(annotations map[string]string, successor Writer) Writer {
	status := &observed.Status{Sandboxes: []*runtimeapi.PodSandboxStatus{{Annotations: annotations}}}
	return orphanOf(&observed.Pod{Namespace: "shop", Name: "db-0", Source: staticpod.SourceAPI}, status, successor)
}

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

	got := orphanWith(Annotate(nil, pod), Writer{}).Data
	if len(got) != len(c.VolumeMounts) || !slices.Equal(got, WriterOf(pod).Data) {
		t.Errorf("the record has %d locations, want all %d", len(got), len(c.VolumeMounts))
	}
}

// 0.10.0 wrote this record in place of a large one.
func TestRecordWithoutDataCountsAsNone(t *testing.T) {
	annotations := map[string]string{sandboxAnnotation: `{"workload":{"Kind":"","Namespace":"","Name":""}}`}
	successor := Writer{Workload: workload.Key{Kind: "StatefulSet", Namespace: "shop", Name: "db"}, Data: []poddata.Location{poddata.Claim("shop", "db")}}

	if got := orphanWith(annotations, successor).Data; !slices.Equal(got, successor.Data) {
		t.Errorf("got the data %q, want that of the successor", got)
	}
}
