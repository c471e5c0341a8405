package coverage

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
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
		modes       []corev1.PersistentVolumeAccessMode
		volumeName  string
	}{
		"many excluded paths":  {annotations: map[string]string{wellknown.BackupExcludePaths: strings.Repeat("a,", 8000)}},
		"a long excluded path": {annotations: map[string]string{wellknown.BackupExcludePaths: strings.Repeat("a", 250000)}},
		"a long mode":          {annotations: map[string]string{wellknown.Backup: strings.Repeat("a", 250000)}},
		"many resources":       {limits: resources},
		"a long quantity":      {limits: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(strings.Repeat("7", 10000))}},
		"many access modes":    {modes: slices.Repeat([]corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce, corev1.ReadWriteMany}, 10000)},
		"a long volume name":   {volumeName: strings.Repeat("<", 250000)},
	} {
		claim := &corev1.PersistentVolumeClaim{
			ObjectMeta: metav1.ObjectMeta{Namespace: "team", Name: "data", UID: "uid", Annotations: test.annotations},
			Spec: corev1.PersistentVolumeClaimSpec{
				VolumeName: cmp.Or(test.volumeName, "pv"), AccessModes: test.modes, Resources: corev1.VolumeResourceRequirements{Limits: test.limits},
			},
		}
		pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: corev1.PersistentVolumeSpec{
			ClaimRef:               &corev1.ObjectReference{UID: claim.UID},
			PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv/data"}},
		}}
		objects := claimdata.Objects{Claims: []*corev1.PersistentVolumeClaim{claim}, Volumes: []*corev1.PersistentVolume{pv}}

		_, omitted := objects.List()
		entries := []any{omitted}
		for _, target := range Survey(Node{Objects: objects, Host: fakeHost{}}).Targets {
			entries = append(entries, target.Volume, target.Omissions(), fmt.Sprint(target.Err))
		}
		recorded, err := json.Marshal(entries)
		if err != nil || len(recorded) > 4096 {
			t.Errorf("%s: a backup records %d bytes (%v)", name, len(recorded), err)
		}
	}
}
