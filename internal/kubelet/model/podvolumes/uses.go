package podvolumes

import (
	"fmt"

	v1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"
)

// A Use is one place in a pod's spec that names a ConfigMap or Secret for its containers to read.
type Use struct {
	Object   Ref
	Optional bool
	// Items maps the selected keys to the names of variables or files. If it is empty, every key is
	// selected, and its name is the key after Prefix.
	Items  []v1.KeyToPath
	Prefix string
	// AsFiles distinguishes a volume from the environment, which ignores a ConfigMap's binaryData.
	AsFiles bool
	// Field is the path of the place, relative to what was searched: `envFrom[0]` in a container.
	Field string
}

func newUse(pod *v1.Pod, kind RefKind, name string, optional *bool) Use {
	return Use{Object: Ref{Kind: kind, Namespace: pod.Namespace, Name: name}, Optional: ptr.Deref(optional, false)}
}

// Uses returns the uses of a pod's containers and of its [Used] volumes. It omits the environment of ephemeral
// containers, which are never started again.
func Uses(pod *v1.Pod) []Use {
	var all []Use
	add := func(format string, i int, found []Use) {
		for _, u := range found {
			u.Field = fmt.Sprintf(format, i) + u.Field
			all = append(all, u)
		}
	}

	for i := range pod.Spec.InitContainers {
		add("spec.initContainers[%d].", i, EnvUses(pod, &pod.Spec.InitContainers[i]))
	}
	for i := range pod.Spec.Containers {
		add("spec.containers[%d].", i, EnvUses(pod, &pod.Spec.Containers[i]))
	}
	for i, v := range Used(pod) {
		add("spec.volumes[%d]", i, VolumeUses(pod, v))
	}
	return all
}

// EnvUses returns the uses of a container's environment, in the order in which they apply.
func EnvUses(pod *v1.Pod, c *v1.Container) []Use {
	var found []Use
	for i, from := range c.EnvFrom {
		var u Use
		switch {
		case from.ConfigMapRef != nil:
			u = newUse(pod, RefConfigMap, from.ConfigMapRef.Name, from.ConfigMapRef.Optional)
		case from.SecretRef != nil:
			u = newUse(pod, RefSecret, from.SecretRef.Name, from.SecretRef.Optional)
		default:
			continue
		}
		u.Prefix = from.Prefix
		u.Field = fmt.Sprintf("envFrom[%d]", i)
		found = append(found, u)
	}

	for i, variable := range c.Env {
		if u, ok := VariableUse(pod, variable); ok {
			u.Field = fmt.Sprintf("env[%d].valueFrom", i)
			found = append(found, u)
		}
	}
	return found
}

// VariableUse returns the use of a variable, if it has one.
func VariableUse(pod *v1.Pod, variable v1.EnvVar) (u Use, ok bool) {
	var key string
	switch from := variable.ValueFrom; {
	case from == nil:
		return Use{}, false
	case from.ConfigMapKeyRef != nil:
		u = newUse(pod, RefConfigMap, from.ConfigMapKeyRef.Name, from.ConfigMapKeyRef.Optional)
		key = from.ConfigMapKeyRef.Key
	case from.SecretKeyRef != nil:
		u = newUse(pod, RefSecret, from.SecretKeyRef.Name, from.SecretKeyRef.Optional)
		key = from.SecretKeyRef.Key
	default:
		return Use{}, false
	}
	u.Items = []v1.KeyToPath{{Key: key, Path: variable.Name}}
	return u, true
}

// VolumeUses returns the uses of a volume, in the order in which they apply.
func VolumeUses(pod *v1.Pod, v *v1.Volume) []Use {
	var found []Use
	add := func(kind RefKind, name string, optional *bool, items []v1.KeyToPath) {
		u := newUse(pod, kind, name, optional)
		u.Items = items
		u.AsFiles = true
		found = append(found, u)
	}

	switch {
	case v.ConfigMap != nil:
		add(RefConfigMap, v.ConfigMap.Name, v.ConfigMap.Optional, v.ConfigMap.Items)
	case v.Secret != nil:
		add(RefSecret, v.Secret.SecretName, v.Secret.Optional, v.Secret.Items)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			if s := source.ConfigMap; s != nil {
				add(RefConfigMap, s.Name, s.Optional, s.Items)
			}
			if s := source.Secret; s != nil {
				add(RefSecret, s.Name, s.Optional, s.Items)
			}
		}
	}
	return found
}
