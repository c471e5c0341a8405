package configuse

import (
	"slices"

	v1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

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
	type objectKey struct {
		object podvolumes.Ref
		key    string
	}
	listed := map[objectKey]bool{}
	for _, r := range podvolumes.Uses(pod) {
		if r.Optional {
			continue
		}
		object, err := get(r.Object)
		if apierrors.IsNotFound(err) {
			gaps = addGap(gaps, r.Object)
		}
		if err != nil {
			continue
		}
		for _, item := range r.Items {
			key := objectKey{r.Object, item.Key}
			if _, found := valueOf(r, object, item.Key); !found && !listed[key] {
				listed[key] = true
				gaps = addGap(gaps, r.Object, item.Key)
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
	gaps[i].Keys = append(gaps[i].Keys, keys...)
	return gaps
}
