package clusterexport

import (
	"path/filepath"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"
)

func TestRecordProtectsRestoredVolumes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "exported.json")
	must(t, AddToRecord(file, []Volume{{uid: "first export"}, {uid: "set to Delete"}}))
	must(t, AddToRecord(file, []Volume{{uid: "second export"}, {uid: "deleted"}}))
	record, err := ReadRecord(file)
	must(t, err)

	const retain, erase = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
	want := map[string]corev1.PersistentVolumeReclaimPolicy{"first export": retain, "second export": retain, "set to Delete": erase, "not exported": erase}
	volumes := fake.NewClientset().CoreV1().PersistentVolumes()
	for name := range want {
		pv := &corev1.PersistentVolume{}
		pv.Name, pv.UID, pv.Spec.PersistentVolumeReclaimPolicy = name, types.UID(name), erase
		if name == "set to Delete" {
			pv.Annotations = map[string]string{exportedAnnotation: "true"}
		}
		_, err := volumes.Create(t.Context(), pv, metav1.CreateOptions{})
		must(t, err)
	}
	must(t, record.Protect(t.Context(), volumes))
	for name, policy := range want {
		pv, err := volumes.Get(t.Context(), name, metav1.GetOptions{})
		must(t, err)
		equal(t, name, pv.Spec.PersistentVolumeReclaimPolicy, policy)
	}
}
