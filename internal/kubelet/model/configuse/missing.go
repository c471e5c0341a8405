package configuse

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/criconfig"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/podvolumes"
)

// A Gap is an object, or some of its keys, that a pod requires and that does not exist.
type Gap struct {
	Object podvolumes.Ref
	Keys   []string // empty if the whole object is missing
}

// Missing returns what a pod lacks to start, with one Gap for each object. An object whose state is
// unknown is assumed to be complete.
func Missing(pod *v1.Pod, get Getter) []Gap {
	var gaps []Gap
	for _, r := range requiredReferences(pod) {
		object, err := get(r.object)
		if apierrors.IsNotFound(err) {
			gaps = addGap(gaps, r.object)
		}
		if err != nil {
			continue
		}
		for _, item := range r.items {
			if _, found := r.value(object, item.Key); !found {
				gaps = addGap(gaps, r.object, item.Key)
			}
		}
	}
	return gaps
}

// addGap adds keys to the Gap of an object, which it appends if necessary.
func addGap(gaps []Gap, object podvolumes.Ref, keys ...string) []Gap {
	i := slices.IndexFunc(gaps, func(g Gap) bool { return g.Object == object })
	if i < 0 {
		return append(gaps, Gap{Object: object, Keys: keys})
	}
	for _, key := range keys {
		if !slices.Contains(gaps[i].Keys, key) {
			gaps[i].Keys = append(gaps[i].Keys, key)
		}
	}
	return gaps
}

// requiredReferences returns the references without which a pod does not start. Ephemeral containers
// are never started again.
func requiredReferences(pod *v1.Pod) []reference {
	var references []reference
	for _, c := range criconfig.Containers(pod) {
		references = append(references, envReferences(pod, c)...)
	}
	for i := range pod.Spec.Volumes {
		references = append(references, volumeReferences(pod, &pod.Spec.Volumes[i])...)
	}
	return slices.DeleteFunc(references, func(r reference) bool { return r.optional })
}
