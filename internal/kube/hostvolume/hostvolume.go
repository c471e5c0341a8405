// Package hostvolume finds the hostPath volumes in which a pod can store data. Its functions are pure.
package hostvolume

import (
	"cmp"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// A Volume is a hostPath volume that survives a reboot.
type Volume struct {
	Path string `json:"path"`
	Name string `json:"volume"` // in the pod
	// Mode is the value of the pod's annotation that says how the volume is backed up, or "".
	Mode string `json:"mode"`
	// Excluded has the relative paths of the volumes inside this one that the same pod excludes, one on each line.
	Excluded string `json:"excluded,omitempty"`
}

// Compare orders volumes by their paths, and then by their other fields.
func Compare(a, b Volume) int {
	return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Mode, b.Mode), cmp.Compare(a.Excluded, b.Excluded))
}

// isPersistent reports whether a volume is a file or a directory that survives a reboot.
func isPersistent(source *corev1.HostPathVolumeSource) bool {
	special := []corev1.HostPathType{corev1.HostPathSocket, corev1.HostPathCharDev, corev1.HostPathBlockDev}
	if slices.Contains(special, ptr.Deref(source.Type, corev1.HostPathUnset)) {
		return false
	}
	for _, volatile := range []string{"/dev/", "/proc/", "/sys/", "/run/", "/var/run/"} {
		if strings.HasPrefix(path.Clean(source.Path)+"/", volatile) {
			return false
		}
	}
	return true
}

// mountedWritable returns the names of the volumes that a container can write.
func mountedWritable(spec corev1.PodSpec) map[string]bool {
	names := map[string]bool{}
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, mount := range c.VolumeMounts {
			if !mount.ReadOnly {
				names[mount.Name] = true
			}
		}
	}
	return names
}
