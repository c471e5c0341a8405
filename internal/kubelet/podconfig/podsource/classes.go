package podsource

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
	"github.com/holdfast-dev/holdfast/internal/kubelet/model/staticpod"
)

// classTimeout bounds how long a set of manifests waits for its pods' RuntimeClasses before it is
// delivered to the kubelet.
const classTimeout = 5 * time.Second

// classes provides the API's RuntimeClasses.
type classes interface {
	// AcquireRuntimeClasses caches exactly these classes for a subscriber, which is notified of their
	// changes.
	AcquireRuntimeClasses(subscriber types.UID, names []string)
	// GetRuntimeClass returns a class. For a missing one the error satisfies apierrors.IsNotFound.
	GetRuntimeClass(ctx context.Context, name string) (*nodev1.RuntimeClass, error)
}

// ObjectChanged must be called with the subscriber of each RuntimeClass that is first read or has
// changed.
func (s *Static) ObjectChanged(subscriber types.UID) {
	if subscriber == s.subscriberID() {
		s.docs.repeat()
	}
}

// subscriberID returns the ID under which the source acquires RuntimeClasses, in place of the UID of a pod.
func (s *Static) subscriberID() types.UID { return types.UID("source " + s.cfg.Source) }

// resolveClasses looks up the RuntimeClasses that the pods in docs reference. A class defined in
// docs takes precedence, because it is about to be applied to the API. A class deleted from the API
// is retained in memory while a pod references it, because that pod's overhead still applies.
func (s *Static) resolveClasses(ctx context.Context, docs []manifest.Document) {
	names, defined := classesIn(docs)
	if len(names) > 0 || s.usesClasses {
		s.cfg.Classes.AcquireRuntimeClasses(s.subscriberID(), names)
	}
	s.usesClasses = len(names) > 0
	ctx, cancel := context.WithTimeout(ctx, classTimeout)
	defer cancel()
	known := map[string]*nodev1.RuntimeClass{}
	for _, name := range names {
		class := defined[name]
		if class == nil {
			class = s.getClass(ctx, name)
		}
		if class != nil {
			known[name] = class
		}
	}
	s.knownClasses = known
}

// classesIn returns the sorted names of the RuntimeClasses that pods reference, and the classes
// defined in docs.
func classesIn(docs []manifest.Document) (names []string, defined map[string]*nodev1.RuntimeClass) {
	named := map[string]bool{}
	defined = map[string]*nodev1.RuntimeClass{}
	for _, d := range docs {
		switch o := d.Object.(type) {
		case *nodev1.RuntimeClass:
			defined[o.Name] = o
		case *corev1.Pod:
			if name := classOf(o); name != "" {
				named[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(named)), defined
}

// getClass returns a class from the API, or else its last known version, or nil. ObjectChanged is
// called when the class appears or changes.
func (s *Static) getClass(ctx context.Context, name string) *nodev1.RuntimeClass {
	class, err := s.cfg.Classes.GetRuntimeClass(ctx, name)
	if err == nil {
		return class
	}
	class = s.knownClasses[name]
	if class == nil {
		s.cfg.Log.Warn("cannot get runtime class; static pods run without its overhead and scheduling constraints", "object", "RuntimeClass "+name, "err", err)
	}
	return class
}

// applyClass applies the pod's RuntimeClass to it, if the class is known.
func (s *Static) applyClass(pod *corev1.Pod) {
	if class := s.knownClasses[classOf(pod)]; class != nil {
		staticpod.ApplyRuntimeClass(pod, class)
	}
}

func classOf(pod *corev1.Pod) string {
	if pod.Spec.RuntimeClassName == nil {
		return ""
	}
	return *pod.Spec.RuntimeClassName
}
