package criconfig

import (
	"testing"

	v1 "k8s.io/api/core/v1"
)

// Two volumes with one claim share a writable mount or device on the host.
func TestVolumesOfOneClaimKeepTheirModes(t *testing.T) {
	pod := &v1.Pod{}
	for _, name := range []string{"writer", "reader"} {
		source := &v1.PersistentVolumeClaimVolumeSource{ClaimName: "c", ReadOnly: name == "reader"}
		pod.Spec.Volumes = append(pod.Spec.Volumes, v1.Volume{Name: name, VolumeSource: v1.VolumeSource{PersistentVolumeClaim: source}})
	}
	for name, want := range map[string]bool{"writer": false, "reader": true} {
		mount := VolumeMount(pod, &v1.VolumeMount{Name: name}, "/host", false)
		device := VolumeDevice(pod, &v1.VolumeDevice{Name: name}, "/host", false)
		if mount.Readonly != want || (device.Permissions == "r") != want {
			t.Errorf("%s: got %v and %v, want read-only: %t", name, mount, device, want)
		}
	}
}
