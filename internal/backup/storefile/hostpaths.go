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

	"github.com/holdfast-dev/holdfast/internal/kube/wellknown"
)

// A HostPath is a hostPath volume in which a pod or a workload can store data.
type HostPath struct {
	Path   string `json:"path"`
	Volume string `json:"volume"` // its name in the pod
	// Mode is the value of the pod's annotation that says how the volume is backed up, or "".
	Mode string `json:"mode"`
}

// volumesOf returns the claims and the writable hostPath volumes of an encoded pod or workload.
func volumesOf(value []byte) (claims []string, paths []HostPath) {
	object, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), value)
	if err != nil {
		return nil, nil // an object that the API cannot read runs no pod
	}
	namespace, pod := templateOf(object)
	for _, v := range pod.Spec.Volumes {
		switch {
		case v.PersistentVolumeClaim != nil:
			claims = append(claims, namespace+"/"+v.PersistentVolumeClaim.ClaimName)
		case v.HostPath != nil && isPersistent(v.HostPath) && isMountedWritable(pod.Spec, v.Name):
			paths = append(paths, HostPath{path.Clean(v.HostPath.Path), v.Name, pod.Annotations[wellknown.BackupVolumePrefix+v.Name]})
		}
	}
	return claims, paths
}

// templateOf returns the pods of an object, unless they have ended for good.
func templateOf(object runtime.Object) (namespace string, _ corev1.PodTemplateSpec) {
	switch o := object.(type) {
	case *corev1.Pod:
		if o.Status.Phase != corev1.PodSucceeded && o.Status.Phase != corev1.PodFailed {
			return o.Namespace, corev1.PodTemplateSpec{ObjectMeta: o.ObjectMeta, Spec: o.Spec}
		}
	case *appsv1.Deployment:
		return o.Namespace, o.Spec.Template
	case *appsv1.StatefulSet:
		return o.Namespace, o.Spec.Template
	case *appsv1.DaemonSet:
		return o.Namespace, o.Spec.Template
	case *batchv1.CronJob:
		return o.Namespace, o.Spec.JobTemplate.Spec.Template
	}
	return "", corev1.PodTemplateSpec{}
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
