package workload

import (
	"reflect"
	"strings"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// TemplatePath returns the field path of the pod template in the objects of a built-in kind, or "" if they have none.
func TemplatePath(kind string) string {
	switch kind {
	case "DaemonSet", "Deployment", "Job", "ReplicaSet", "ReplicationController", "StatefulSet":
		return "spec.template"
	case "CronJob":
		return "spec.jobTemplate.spec.template"
	case "PodTemplate":
		return "template"
	default:
		return ""
	}
}

// Template returns the pod template of a typed object and its field path, or nil and "". It uses reflection, so
// that the kubelet need not link the types of workloads.
func Template(obj runtime.Object) (_ *v1.PodTemplateSpec, path string) {
	v := reflect.Indirect(reflect.ValueOf(obj))
	if !v.IsValid() {
		return nil, ""
	}
	path = TemplatePath(v.Type().Name())
	if path == "" {
		return nil, ""
	}
	for step := range strings.SplitSeq(path, ".") {
		// On these paths, a Go field has its JSON name with a capital letter.
		v = reflect.Indirect(v.FieldByName(strings.ToUpper(step[:1]) + step[1:]))
		if !v.IsValid() {
			return nil, ""
		}
	}
	return v.Addr().Interface().(*v1.PodTemplateSpec), path
}
