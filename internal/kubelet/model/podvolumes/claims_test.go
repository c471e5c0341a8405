package podvolumes

import (
	"testing"

	v1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestClaimInTwoVolumes(t *testing.T) {
	volume := func(name, claim string, readOnly bool) v1.Volume {
		source := &v1.PersistentVolumeClaimVolumeSource{ClaimName: claim, ReadOnly: readOnly}
		return v1.Volume{Name: name, VolumeSource: v1.VolumeSource{PersistentVolumeClaim: source}}
	}
	pv := &v1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
	pv.Spec.ClaimRef = &v1.ObjectReference{}
	pv.Spec.Local = &v1.LocalVolumeSource{Path: "/data"}
	claim := &v1.PersistentVolumeClaim{}
	claim.Spec.VolumeName, claim.Status.Phase = pv.Name, v1.ClaimBound
	objects := api{"PersistentVolumeClaim ns/c": claim, "PersistentVolume pv": pv}

	for name, test := range map[string]struct {
		volumes  []v1.Volume
		readOnly bool // of the mount on the host
	}{
		"the writer first":       {[]v1.Volume{volume("a", "c", false), volume("b", "c", true)}, false},
		"the reader first":       {[]v1.Volume{volume("a", "c", true), volume("b", "c", false)}, false},
		"two readers":            {[]v1.Volume{volume("a", "c", true), volume("b", "c", true)}, true},
		"an unused writer":       {[]v1.Volume{volume("a", "c", true), volume("unused", "c", false)}, true},
		"another claim's writer": {[]v1.Volume{volume("a", "c", true), volume("b", "other", false)}, true},
	} {
		pod := &v1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns"}}
		pod.Spec.Volumes = test.volumes
		pod.Spec.Containers = []v1.Container{{VolumeMounts: []v1.VolumeMount{{Name: "a"}, {Name: "b"}}}}
		for _, v := range Used(pod) {
			if v.PersistentVolumeClaim.ClaimName != "c" {
				continue
			}
			if got, err := Resolve(t.Context(), pod, v, objects, Host{}); err != nil || got.ReadOnly != test.readOnly {
				t.Errorf("%s: volume %s is read-only: %t (%v), want %t", name, v.Name, got.ReadOnly, err, test.readOnly)
			}
		}
	}
}
