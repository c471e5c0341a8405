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

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A Getter returns a ConfigMap or Secret. The error for a missing object satisfies
// apierrors.IsNotFound; any other error means that the object's state is unknown.
type Getter func(podvolumes.Ref) (runtime.Object, error)

// valueOf returns the value of a key in the referenced object.
func valueOf(r podvolumes.Use, object runtime.Object, key string) (value []byte, found bool) {
	switch o := object.(type) {
	case *v1.Secret:
		value, found = o.Data[key]
	case *v1.ConfigMap:
		if text, ok := o.Data[key]; ok {
			return []byte(text), true
		}
		if r.AsFiles {
			value, found = o.BinaryData[key]
		}
	}
	return value, found
}

// selected returns the keys that the reference selects in its object, each with its name in the
// container. The object may lack some of them.
func selected(r podvolumes.Use, object runtime.Object) []v1.KeyToPath {
	if len(r.Items) > 0 {
		return r.Items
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
		items[i] = v1.KeyToPath{Key: key, Path: r.Prefix + key}
	}
	return items
}
