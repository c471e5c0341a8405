package succession

import (
	"fmt"
	"strings"
	"testing"

	v1 "k8s.io/api/core/v1"
)

func TestRecordOfASandboxIsBounded(t *testing.T) {
	var c v1.Container
	for i := range 100 {
		c.VolumeMounts = append(c.VolumeMounts, v1.VolumeMount{Name: "v", SubPath: fmt.Sprint(i, strings.Repeat("<", 1000))})
	}
	claim := v1.VolumeSource{PersistentVolumeClaim: &v1.PersistentVolumeClaimVolumeSource{ClaimName: "db"}}
	pod := &v1.Pod{Spec: v1.PodSpec{Containers: []v1.Container{c}, Volumes: []v1.Volume{{Name: "v", VolumeSource: claim}}}}

	if got := len(Annotate(nil, pod)[sandboxAnnotation]); got == 0 || got > maxRecord {
		t.Errorf("got a record of %d bytes, want 1 to %d", got, maxRecord)
	}
}
