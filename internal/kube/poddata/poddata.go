// Package poddata defines the data of a pod, and says which pods must not write it at the same time. Every
// rule about data begins with [Mounts]. The functions are pure.
package poddata

import (
	"fmt"
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// A Mount is a container's use of a volume, as a directory, a file or a block device.
type Mount struct {
	Container *corev1.Container
	// Init is set for an init container that ends before the others start, but not for a sidecar.
	Init   bool
	Volume *corev1.Volume
	// Path is the clean path in the container.
	Path    string
	SubPath string
	// FixedSubPath is the clean SubPath, or the directory before the first variable of a subPathExpr. It is "" for the
	// top of the volume.
	FixedSubPath string
	// PerPod is set for a subPathExpr, which usually gives each pod its own part of Location.
	PerPod bool
	// Location includes SubPath. It is empty unless the mount is data: a claim, a network volume, or a host
	// directory or disk that is not part of the host's system.
	Location Location
	Writable bool
}

// WritesData reports whether the container can change data through the mount.
func (m Mount) WritesData() bool { return m.Writable && m.Location != "" }

// Contains reports whether a path of the container is in the mount.
func (m Mount) Contains(name string) bool { return contains(m.Path, path.Clean(name)) }

// Mounts returns the mounts of all containers of a pod, in the order of the spec. They point into spec.
func Mounts(namespace string, spec *corev1.PodSpec) []Mount {
	volumes := sourcesOf(namespace, spec)
	var mounts []Mount
	for i := range spec.InitContainers {
		c := &spec.InitContainers[i]
		isSidecar := ptr.Deref(c.RestartPolicy, "") == corev1.ContainerRestartPolicyAlways
		mounts = append(mounts, mountsOf(volumes, c, !isSidecar)...)
	}
	for i := range spec.Containers {
		mounts = append(mounts, mountsOf(volumes, &spec.Containers[i], false)...)
	}

	for i, m := range mounts {
		mounts[i].Location = volumes[m.Volume.Name].locate(m.SubPath)
	}
	return mounts
}

// sourcesOf returns the sources of a pod's volumes, by name.
func sourcesOf(namespace string, spec *corev1.PodSpec) map[string]*source {
	volumes := map[string]*source{}
	for i := range slices.Backward(spec.Volumes) { // The first of a name counts.
		volumes[spec.Volumes[i].Name] = sourceOf(namespace, &spec.Volumes[i])
	}
	return volumes
}

// mountsOf returns the mounts of a container, without their locations.
func mountsOf(volumes map[string]*source, c *corev1.Container, isInit bool) []Mount {
	uses := slices.Clone(c.VolumeMounts)
	for _, device := range c.VolumeDevices {
		uses = append(uses, corev1.VolumeMount{Name: device.Name, MountPath: device.DevicePath})
	}

	var mounts []Mount
	for _, use := range uses {
		if s, ok := volumes[use.Name]; ok {
			mounts = append(mounts, Mount{
				Container: c, Init: isInit, Volume: s.volume,
				Path: path.Clean(use.MountPath), SubPath: use.SubPath, FixedSubPath: fixedSubPath(use), PerPod: use.SubPathExpr != "",
				Writable: !s.readOnly && !use.ReadOnly,
			})
		}
	}
	return mounts
}

func fixedSubPath(m corev1.VolumeMount) string {
	fixed, _, hasVariable := strings.Cut(m.SubPathExpr, "$(")
	if hasVariable {
		fixed = path.Dir(fixed)
	}
	return strings.TrimPrefix(path.Join("/", m.SubPath, fixed), "/")
}

// PathBytes estimates the total length of the locations of a pod's mounts. Each repeats the source of its volume, so
// they can be much longer than the spec. PathBytes does not build them.
func PathBytes(spec *corev1.PodSpec) (total int) {
	volumes := sourcesOf("", spec)
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, m := range mountsOf(volumes, &c, false) {
			if top := volumes[m.Volume.Name].top; top != "" {
				total += len(top) + len(m.SubPath)
			}
		}
	}
	return total
}

// Written returns the sorted locations that the containers of a pod can write.
func Written(namespace string, spec *corev1.PodSpec) []Location {
	var locations []Location
	for _, m := range Mounts(namespace, spec) {
		if m.WritesData() {
			locations = append(locations, m.Location)
		}
	}
	slices.Sort(locations)
	return slices.Compact(locations)
}

// ReplicaSpec returns the spec of one replica of a StatefulSet, counted from its first. Unlike the
// template, it has the volumes of the claim templates.
func ReplicaSpec(set *appsv1.StatefulSet, replica int32) *corev1.PodSpec {
	spec := set.Spec.Template.Spec
	isTemplate := map[string]bool{}
	for _, template := range set.Spec.VolumeClaimTemplates {
		isTemplate[template.Name] = true
	}
	spec.Volumes = slices.DeleteFunc(slices.Clone(spec.Volumes), func(v corev1.Volume) bool { return isTemplate[v.Name] })

	for _, template := range set.Spec.VolumeClaimTemplates {
		claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: template.Name + "-" + ReplicaName(set, replica)}
		spec.Volumes = append(spec.Volumes, corev1.Volume{Name: template.Name, VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}})
	}
	return &spec
}

// ReplicaName returns the name of the pod of one replica of a StatefulSet, counted from its first.
func ReplicaName(set *appsv1.StatefulSet, replica int32) string {
	if set.Spec.Ordinals != nil {
		replica += set.Spec.Ordinals.Start
	}
	return fmt.Sprint(set.Name, "-", replica)
}

// contains reports whether name is the clean path dir, or is below it.
func contains(dir, name string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
}

// MustExist reports whether a hostPath volume fails, rather than being created, if its path is missing.
func MustExist(source *corev1.HostPathVolumeSource) bool {
	created := []corev1.HostPathType{corev1.HostPathUnset, corev1.HostPathDirectoryOrCreate, corev1.HostPathFileOrCreate}
	return source.Type != nil && !slices.Contains(created, *source.Type)
}
