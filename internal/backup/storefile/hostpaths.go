package storefile

import (
	"path"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/utils/ptr"
)

// writableHostPaths returns the hostPath volumes in which an encoded pod or workload can store data.
func writableHostPaths(value []byte) (paths []string) {
	object, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), value)
	if err != nil {
		return nil // an object that the API cannot read runs no pod
	}
	spec := podSpecOf(object)
	for _, v := range spec.Volumes {
		if v.HostPath != nil && isPersistent(v.HostPath) && isMountedWritable(spec, v.Name) {
			paths = append(paths, path.Clean(v.HostPath.Path))
		}
	}
	return paths
}

func podSpecOf(object runtime.Object) corev1.PodSpec {
	switch o := object.(type) {
	case *corev1.Pod:
		return o.Spec
	case *appsv1.Deployment:
		return o.Spec.Template.Spec
	case *appsv1.StatefulSet:
		return o.Spec.Template.Spec
	case *appsv1.DaemonSet:
		return o.Spec.Template.Spec
	case *batchv1.CronJob:
		return o.Spec.JobTemplate.Spec.Template.Spec
	default:
		return corev1.PodSpec{}
	}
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

func isMountedWritable(spec corev1.PodSpec, volume string) bool {
	for _, c := range slices.Concat(spec.InitContainers, spec.Containers) {
		for _, mount := range c.VolumeMounts {
			if mount.Name == volume && !mount.ReadOnly {
				return true
			}
		}
	}
	return false
}
