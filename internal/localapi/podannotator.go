package localapi

import (
	"context"

	v1 "k8s.io/api/core/v1"
	"k8s.io/apiserver/pkg/admission"
	core "k8s.io/kubernetes/pkg/apis/core"
	corev1 "k8s.io/kubernetes/pkg/apis/core/v1"
)

// A PodAnnotator may change the annotations of a pod that is about to be stored, and nothing else. old
// has only the metadata of the stored pod, and is nil if the pod is new. An error rejects the request.
// Dry runs skip the PodAnnotator.
type PodAnnotator func(ctx context.Context, pod, old *v1.Pod) error

// ConnectPodAnnotator sets the last step of mutating admission. It must be called before Run.
func (s *Server) ConnectPodAnnotator(annotate PodAnnotator) { s.annotatePod = annotate }

// annotatorPlugin is the admission plugin that calls a PodAnnotator.
type annotatorPlugin struct {
	annotate PodAnnotator // may be nil
}

func (p annotatorPlugin) Handles(op admission.Operation) bool {
	return p.annotate != nil && (op == admission.Create || op == admission.Update)
}

// Admit includes subresources, because an update of the status can change annotations.
func (p annotatorPlugin) Admit(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	internal, ok := a.GetObject().(*core.Pod)
	if !ok || a.IsDryRun() {
		return nil
	}
	var pod v1.Pod
	if err := corev1.Convert_core_Pod_To_v1_Pod(internal, &pod, nil); err != nil {
		return err
	}
	var old *v1.Pod
	if stored, ok := a.GetOldObject().(*core.Pod); ok && a.GetOperation() == admission.Update {
		old = &v1.Pod{ObjectMeta: stored.ObjectMeta}
	}

	if err := p.annotate(ctx, &pod, old); err != nil {
		return err
	}
	internal.Annotations = pod.Annotations
	return nil
}
