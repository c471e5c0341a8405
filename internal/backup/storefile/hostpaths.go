package storefile

import (
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"

	"github.com/holdfast-dev/holdfast/internal/kube/hostvolume"
	"github.com/holdfast-dev/holdfast/internal/kube/workload"
)

// volumesOf returns the claims and the writable hostPath volumes of an encoded pod or workload.
func volumesOf(value []byte) (claims []string, paths []hostvolume.Volume) {
	object, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), value)
	if err != nil {
		return nil, nil // an object that the API cannot read runs no pod
	}
	namespace, pod := templateOf(object)
	for _, claim := range workload.PersistentClaims(&pod.Spec) {
		claims = append(claims, namespace+"/"+claim)
	}
	return claims, hostvolume.Of(pod.Annotations, pod.Spec)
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
