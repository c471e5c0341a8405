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

// A value refers to the content of one key, which is text or data. It is not a copy.
type value struct {
	from podvolumes.Ref
	text string
	data []byte
}

func (v value) size() int { return len(v.text) + len(v.data) }

// valueOf returns the value of a key in the referenced object.
func valueOf(r podvolumes.Use, object runtime.Object, key string) (v value, found bool) {
	v.from = r.Object
	switch o := object.(type) {
	case *v1.Secret:
		v.data, found = o.Data[key]
	case *v1.ConfigMap:
		v.text, found = o.Data[key]
		if !found && r.AsFiles {
			v.data, found = o.BinaryData[key]
		}
	}
	return v, found
}

// selected returns the keys that the reference selects in its object, each with its name in the
// container, without the reference's prefix. The object may lack some of them.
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
		items[i] = v1.KeyToPath{Key: key, Path: key}
	}
	return items
}
