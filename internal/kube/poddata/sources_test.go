package poddata

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// The classes of a volume source.
const (
	classData      = "data, which outlives the pod"
	classTemporary = "writable, and erased with the pod"
	classReadOnly  = "read-only"
)

// TestEverySupportedSourceIsClassified fails when the kubelet learns to mount another kind of volume. An unknown
// source counts as read-only, so no rule would protect its data.
func TestEverySupportedSourceIsClassified(t *testing.T) {
	classes := map[string]string{
		"PersistentVolumeClaim": classData, "HostPath": classData, "NFS": classData, "CSI": classData,
		"EmptyDir": classTemporary, "Ephemeral": classTemporary,
		"ConfigMap": classReadOnly, "Secret": classReadOnly, "Projected": classReadOnly, "DownwardAPI": classReadOnly, "Image": classReadOnly,
	}
	for field := range reflect.TypeFor[corev1.VolumeSource]().Fields() {
		volume := corev1.Volume{Name: "v"}
		reflect.ValueOf(&volume.VolumeSource).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
		if volume.HostPath != nil {
			volume.HostPath.Path = "/srv/db"
		}

		want, isListed := classes[field.Name]
		if isSupported := podvolumes.Supported(&volume) == nil; isSupported != isListed {
			t.Errorf("%s: supported by the kubelet: %t, but classified: %t; update locate and this test", field.Name, isSupported, isListed)
		} else if got := classOf(volume); isSupported && got != want {
			t.Errorf("%s: got %s, want %s", field.Name, got, want)
		}
	}
}

func classOf(volume corev1.Volume) string {
	container := corev1.Container{VolumeMounts: []corev1.VolumeMount{{Name: volume.Name, MountPath: "/v"}}}
	switch m := Mounts("ns", &corev1.PodSpec{Containers: []corev1.Container{container}, Volumes: []corev1.Volume{volume}})[0]; {
	case m.WritesData():
		return classData
	case m.Writable:
		return classTemporary
	default:
		return classReadOnly
	}
}

// TestEverySupportedPVIsLocated does the same for the sources of PersistentVolumes. Without a location, two claims
// on one directory are not recognized as the same data.
func TestEverySupportedPVIsLocated(t *testing.T) {
	// Only its driver knows where the files of a CSI volume are, so its claim stands for them.
	located := map[string]bool{"HostPath": true, "Local": true, "NFS": true, "CSI": false}
	for field := range reflect.TypeFor[corev1.PersistentVolumeSource]().Fields() {
		pv := &corev1.PersistentVolume{}
		reflect.ValueOf(&pv.Spec.PersistentVolumeSource).Elem().FieldByIndex(field.Index).Set(reflect.New(field.Type.Elem()))
		dirs := Directories{}
		claim, _, _ := Claim("ns", "db").Claim()
		dirs.Add(claim, pv)

		want, isListed := located[field.Name]
		if isSupported := podvolumes.SupportedPV(pv) == nil; isSupported != isListed {
			t.Errorf("%s: supported by the kubelet: %t, but classified: %t; update Directories.Add and this test", field.Name, isSupported, isListed)
		} else if got := len(dirs) > 0; got != want {
			t.Errorf("%s: has a location: got %t, want %t", field.Name, got, want)
		}
	}
}
