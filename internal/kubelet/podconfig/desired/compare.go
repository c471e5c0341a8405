package desired

import (
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"

	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// adopt returns the stored form of a new pod: a copy that is annotated with its source and with the
// time at which it was first seen.
func adopt(pod *corev1.Pod, source string, now time.Time) *corev1.Pod {
	p := *pod // shallow copy: nested values are shared and immutable
	p.Annotations = make(map[string]string, len(pod.Annotations)+2)
	maps.Copy(p.Annotations, pod.Annotations)
	p.Annotations[staticpod.SourceAnnotation] = source
	p.Annotations[staticpod.SeenAnnotation] = now.Format(staticpod.TimeFormat)
	return &p
}

// sameVersion reports whether two deliveries of a pod are known to be identical without comparing them. The
// API server gives each version a new resourceVersion. The resourceVersion in a manifest means nothing.
func (s *source) sameVersion(a, b *corev1.Pod) bool {
	if a == b {
		return true
	}
	return !s.static && a.ResourceVersion != "" && a.ResourceVersion == b.ResourceVersion
}

// change compares a delivered pod with the stored one, and returns the pod to store and the
// operation: UPDATE, DELETE or RECONCILE. Of the metadata, only labels, annotations and the
// deletion fields are compared.
func (s *source) change(stored, pod *corev1.Pod) (current *corev1.Pod, op Op, changed bool) {
	differs := !s.sameButStatus(stored, pod)
	if !differs && sameStatus(&stored.Status, &pod.Status) {
		return stored, 0, false
	}
	p := *pod
	p.Annotations = make(map[string]string, len(pod.Annotations)+2)
	maps.Copy(p.Annotations, pod.Annotations)
	for _, name := range nodeAnnotations {
		if v, ok := stored.Annotations[name]; ok {
			p.Annotations[name] = v
		}
	}
	switch {
	case !differs:
		return &p, OpReconcile, true
	case pod.DeletionTimestamp != nil:
		return &p, OpDelete, true
	default:
		return &p, OpUpdate, true
	}
}

func (s *source) sameButStatus(a, b *corev1.Pod) bool {
	return a.DeletionTimestamp.Equal(b.DeletionTimestamp) &&
		equalPointers(a.DeletionGracePeriodSeconds, b.DeletionGracePeriodSeconds) &&
		maps.Equal(a.Labels, b.Labels) &&
		sameSourceAnnotations(a.Annotations, b.Annotations) &&
		(s.sameGeneration(a, b) || apiequality.Semantic.DeepEqual(&a.Spec, &b.Spec))
}

// sameGeneration reports whether the generations prove that two versions have the same spec. Since
// Kubernetes 1.35 the API server always increments a pod's generation when its spec changes, and a
// kubelet is never newer than its server. Pods created earlier have generation 0. The generation in
// a manifest means nothing.
func (s *source) sameGeneration(a, b *corev1.Pod) bool {
	return !s.static && a.Generation != 0 && a.Generation == b.Generation
}

// sameStatus compares two statuses. It checks the fields that usually differ first, because a
// comparison by reflection makes about a hundred allocations.
func sameStatus(a, b *corev1.PodStatus) bool {
	return a.Phase == b.Phase && a.Reason == b.Reason && a.Message == b.Message && a.ObservedGeneration == b.ObservedGeneration &&
		slices.EqualFunc(a.Conditions, b.Conditions, sameCondition) &&
		slices.EqualFunc(a.ContainerStatuses, b.ContainerStatuses, mayBeSameContainerStatus) &&
		apiequality.Semantic.DeepEqual(a, b)
}

func sameCondition(a, b corev1.PodCondition) bool {
	return a.Type == b.Type && a.Status == b.Status && a.Reason == b.Reason && a.Message == b.Message &&
		a.LastTransitionTime.Equal(&b.LastTransitionTime) && a.LastProbeTime.Equal(&b.LastProbeTime)
}

// mayBeSameContainerStatus is a fast check that returns false for most container statuses that differ.
func mayBeSameContainerStatus(a, b corev1.ContainerStatus) bool {
	return a.RestartCount == b.RestartCount && a.ContainerID == b.ContainerID && a.Ready == b.Ready && a.ImageID == b.ImageID &&
		(a.State.Running == nil) == (b.State.Running == nil) && (a.State.Waiting == nil) == (b.State.Waiting == nil)
}

func equalPointers[T comparable](a, b *T) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}

// nodeAnnotations lists the annotations that the node sets and sources do not know.
var nodeAnnotations = [...]string{staticpod.SourceAnnotation, staticpod.MirrorAnnotation, staticpod.SeenAnnotation}

func isNodeAnnotation(name string) bool {
	return name == nodeAnnotations[0] || name == nodeAnnotations[1] || name == nodeAnnotations[2]
}

// sameSourceAnnotations compares the annotations that come from the source.
func sameSourceAnnotations(a, b map[string]string) bool {
	n := 0 // the number of a's annotations minus the number of b's
	for name, value := range a {
		if isNodeAnnotation(name) {
			continue
		}
		if other, ok := b[name]; !ok || other != value {
			return false
		}
		n++
	}
	for name := range b {
		if !isNodeAnnotation(name) {
			n--
		}
	}
	return n == 0
}
