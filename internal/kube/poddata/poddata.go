// Package poddata finds the persistent data that a pod can write, and the Deployments whose pods must
// therefore not run together. Its functions are pure.
package poddata

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
)

// A Location names a file or a directory tree that outlives pods, such as "claim default/db" or
// "hostPath /srv/db". A subPath is appended after a slash. Sandboxes record locations, so their spelling
// must not change.
type Location string

// Overlaps reports whether one of two locations contains the other.
func (l Location) Overlaps(other Location) bool {
	a, b := strings.TrimSuffix(string(l), "/")+"/", strings.TrimSuffix(string(other), "/")+"/"
	return strings.HasPrefix(a, b) || strings.HasPrefix(b, a)
}

// Shared returns the locations of a that overlap one of b.
func Shared(a, b []Location) []Location {
	return slices.DeleteFunc(slices.Clone(a), func(l Location) bool { return !slices.ContainsFunc(b, l.Overlaps) })
}

// Written returns the sorted locations that the containers of a pod can write.
func Written(namespace string, spec *corev1.PodSpec) []Location {
	var locations []Location
	for i := range spec.Volumes {
		volume := &spec.Volumes[i]
		root := rootOf(namespace, volume)
		if root == "" {
			continue
		}
		for _, subPath := range writableParts(spec, volume.Name) {
			host := volume.HostPath
			if host == nil || hostvolume.IsData(&corev1.HostPathVolumeSource{Path: path.Join(host.Path, subPath), Type: host.Type}) {
				locations = append(locations, Location(path.Join(root, subPath)))
			}
		}
	}
	slices.Sort(locations)
	return slices.Compact(locations)
}

// rootOf returns the location of a whole volume, or "" if the volume is read-only or ends with its pod.
func rootOf(namespace string, v *corev1.Volume) string {
	switch {
	case v.PersistentVolumeClaim != nil && !v.PersistentVolumeClaim.ReadOnly:
		return "claim " + namespace + "/" + v.PersistentVolumeClaim.ClaimName
	case v.HostPath != nil:
		return "hostPath " + v.HostPath.Path
	case v.NFS != nil && !v.NFS.ReadOnly:
		return "NFS export " + v.NFS.Server + ":" + v.NFS.Path
	default:
		return ""
	}
}

// writableParts returns the subPath of each writable use of a volume, which is "" for the whole volume.
func writableParts(spec *corev1.PodSpec, volume string) []string {
	var parts []string
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, mount := range c.VolumeMounts {
			if mount.Name == volume && !mount.ReadOnly {
				parts = append(parts, mount.SubPath)
			}
		}
		for _, device := range c.VolumeDevices {
			if device.Name == volume {
				parts = append(parts, "")
			}
		}
	}
	return parts
}
