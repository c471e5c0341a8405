package coverage

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
	"github.com/holdfast-dev/holdfast/internal/provisioner/claimdata"
)

// All namespaces share the index of a backup, which has a limit.
func TestFreeFieldsOfAClaimTakeLittleOfTheIndex(t *testing.T) {
	resources := corev1.ResourceList{}
	for i := range 10000 {
		resources[corev1.ResourceName(fmt.Sprint("example.com/r", i))] = resource.MustParse("1")
	}
	for name, test := range map[string]struct {
		annotations map[string]string
		limits      corev1.ResourceList
	}{
		"many excluded paths":  {annotations: map[string]string{wellknown.BackupExcludePaths: strings.Repeat("a,", 8000)}},
		"a long excluded path": {annotations: map[string]string{wellknown.BackupExcludePaths: strings.Repeat("a", 250000)}},
		"a long mode":          {annotations: map[string]string{wellknown.Backup: strings.Repeat("a", 250000)}},
		"many resources":       {limits: resources},
	} {
		claim := &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "data", UID: "uid", Annotations: test.annotations},
			Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: "pv", Resources: corev1.VolumeResourceRequirements{Limits: test.limits}},
		}
		pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: corev1.PersistentVolumeSpec{
			ClaimRef:               &corev1.ObjectReference{UID: claim.UID},
			PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}},
		}}
		objects := claimdata.Objects{Claims: []*corev1.PersistentVolumeClaim{claim}, Volumes: []*corev1.PersistentVolume{pv}}

		target := Survey(Node{Objects: objects, Host: fakeHost{}}).Targets[0]
		recorded, err := json.Marshal([]any{target.Volume, target.Omissions(), fmt.Sprint(target.Err)})
		if err != nil || len(recorded) > 4096 {
			t.Errorf("%s: a backup records %d bytes (%v)", name, len(recorded), err)
		}
	}
}
