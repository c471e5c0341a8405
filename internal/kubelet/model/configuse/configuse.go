// Package configuse describes how a pod uses ConfigMaps and Secrets: which objects and keys it needs
// to start, and which values its containers read only once, when they start.
//
// Everything here is a pure function. No result contains a value of a ConfigMap or Secret.
package configuse

import (
	"maps"
	"slices"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A Getter returns a ConfigMap or Secret. The error for a missing object satisfies
// apierrors.IsNotFound; any other error means that the object's state is unknown.
type Getter func(podvolumes.Ref) (runtime.Object, error)

// A reference is one place in a pod's spec that names a ConfigMap or Secret.
type reference struct {
	object   podvolumes.Ref
	optional bool
	// items maps the selected keys to the names of variables or files. If it is empty, every key is
	// selected, and its name is the key after prefix.
	items  []v1.KeyToPath
	prefix string
	// asFiles distinguishes a volume from the environment, which ignores a ConfigMap's binaryData.
	asFiles bool
}

func newReference(pod *v1.Pod, kind podvolumes.RefKind, name string, optional *bool) reference {
	return reference{
		object:   podvolumes.Ref{Kind: kind, Namespace: pod.Namespace, Name: name},
		optional: ptr.Deref(optional, false),
	}
}

// envFromReference returns the reference of an entry of envFrom, if it has one.
func envFromReference(pod *v1.Pod, from v1.EnvFromSource) (r reference, ok bool) {
	switch {
	case from.ConfigMapRef != nil:
		r = newReference(pod, podvolumes.RefConfigMap, from.ConfigMapRef.Name, from.ConfigMapRef.Optional)
	case from.SecretRef != nil:
		r = newReference(pod, podvolumes.RefSecret, from.SecretRef.Name, from.SecretRef.Optional)
	default:
		return reference{}, false
	}
	r.prefix = from.Prefix
	return r, true
}

// envReference returns the reference of a variable, if it has one.
func envReference(pod *v1.Pod, variable v1.EnvVar) (r reference, ok bool) {
	var key string
	switch from := variable.ValueFrom; {
	case from == nil:
		return reference{}, false
	case from.ConfigMapKeyRef != nil:
		r = newReference(pod, podvolumes.RefConfigMap, from.ConfigMapKeyRef.Name, from.ConfigMapKeyRef.Optional)
		key = from.ConfigMapKeyRef.Key
	case from.SecretKeyRef != nil:
		r = newReference(pod, podvolumes.RefSecret, from.SecretKeyRef.Name, from.SecretKeyRef.Optional)
		key = from.SecretKeyRef.Key
	default:
		return reference{}, false
	}
	r.items = []v1.KeyToPath{{Key: key, Path: variable.Name}}
	return r, true
}

// envReferences returns the references of a container's environment, in the order in which they apply.
func envReferences(pod *v1.Pod, c *v1.Container) []reference {
	var references []reference
	for _, from := range c.EnvFrom {
		if r, ok := envFromReference(pod, from); ok {
			references = append(references, r)
		}
	}
	for _, variable := range c.Env {
		if r, ok := envReference(pod, variable); ok {
			references = append(references, r)
		}
	}
	return references
}

// volumeReferences returns the references of a volume, in the order in which they apply.
func volumeReferences(pod *v1.Pod, v *v1.Volume) []reference {
	var references []reference
	add := func(kind podvolumes.RefKind, name string, optional *bool, items []v1.KeyToPath) {
		r := newReference(pod, kind, name, optional)
		r.items = items
		r.asFiles = true
		references = append(references, r)
	}

	switch {
	case v.ConfigMap != nil:
		add(podvolumes.RefConfigMap, v.ConfigMap.Name, v.ConfigMap.Optional, v.ConfigMap.Items)
	case v.Secret != nil:
		add(podvolumes.RefSecret, v.Secret.SecretName, v.Secret.Optional, v.Secret.Items)
	case v.Projected != nil:
		for _, source := range v.Projected.Sources {
			if s := source.ConfigMap; s != nil {
				add(podvolumes.RefConfigMap, s.Name, s.Optional, s.Items)
			}
			if s := source.Secret; s != nil {
				add(podvolumes.RefSecret, s.Name, s.Optional, s.Items)
			}
		}
	}
	return references
}

// value returns the value of a key in the referenced object.
func (r reference) value(object runtime.Object, key string) (value []byte, found bool) {
	switch o := object.(type) {
	case *v1.Secret:
		value, found = o.Data[key]
	case *v1.ConfigMap:
		if text, ok := o.Data[key]; ok {
			return []byte(text), true
		}
		if r.asFiles {
			value, found = o.BinaryData[key]
		}
	}
	return value, found
}

// selected returns the keys that the reference selects in its object, each with its name in the
// container. The object may lack some of them.
func (r reference) selected(object runtime.Object) []v1.KeyToPath {
	if len(r.items) > 0 {
		return r.items
	}
	var keys []string
	switch o := object.(type) {
	case *v1.Secret:
		keys = slices.Collect(maps.Keys(o.Data))
	case *v1.ConfigMap:
		keys = slices.Collect(maps.Keys(o.Data))
		keys = slices.AppendSeq(keys, maps.Keys(o.BinaryData))
	}
	items := make([]v1.KeyToPath, len(keys))
	for i, key := range keys {
		items[i] = v1.KeyToPath{Key: key, Path: r.prefix + key}
	}
	return items
}
