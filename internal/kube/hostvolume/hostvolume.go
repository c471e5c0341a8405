// Package hostvolume finds the hostPath volumes in which a pod can store data. Its functions are pure.
package hostvolume

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/linux/pathclass"
)

// A Volume is a hostPath volume that survives a reboot, or an NFS export, whose Path is then a URL.
type Volume struct {
	Path string `json:"path"`
	Name string `json:"volume"` // in the pod
	// Mode is the value of the pod's annotation that says how the volume is backed up, or "".
	Mode string `json:"mode"`
	// Excluded has the relative paths of the volumes inside this one that the same pod excludes, one on each line.
	Excluded string `json:"excluded,omitempty"`
	// Created has the relative paths of the directories that a start of the pod creates for root if they are missing,
	// one on each line: "." for the volume itself, and its subPaths.
	Created string `json:"created,omitempty"`
	// ByChart is set if Mode is the annotation of the pod's HelmChart, which no object of the API has.
	ByChart bool `json:"byChart,omitempty"`
}

// Compare orders volumes by their paths, and then by their other fields.
func Compare(a, b Volume) int {
	return cmp.Or(cmp.Compare(a.Path, b.Path), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Mode, b.Mode),
		cmp.Compare(a.Excluded, b.Excluded), cmp.Compare(a.Created, b.Created))
}

// ClassOf returns the class of a hostPath volume. A type that only a device or a socket can have overrides the path.
func ClassOf(source *corev1.HostPathVolumeSource) pathclass.Class {
	switch ptr.Deref(source.Type, corev1.HostPathUnset) {
	case corev1.HostPathCharDev, corev1.HostPathBlockDev:
		return pathclass.Device
	case corev1.HostPathSocket:
		return pathclass.System
	default:
		return pathclass.Of(source.Path)
	}
}

// isPersistent reports whether a volume is a file or a directory that survives a reboot.
func isPersistent(source *corev1.HostPathVolumeSource) bool {
	isSocket := ptr.Deref(source.Type, corev1.HostPathUnset) == corev1.HostPathSocket
	return !isSocket && ClassOf(source) != pathclass.Device && !pathclass.IsVolatile(source.Path)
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
