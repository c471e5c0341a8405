package applier

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// autoscalerTargets returns the objects that a HorizontalPodAutoscaler scales.
func (s session) autoscalerTargets(ctx context.Context) (map[manifest.Key]bool, error) {
	targets := map[manifest.Key]bool{}
	res, ok := s.resources[autoscalerKind]
	if !ok {
		return targets, nil
	}
	list, err := s.dynamic.Resource(res.gvr).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list autoscalers: %w", err)
	}
	for _, hpa := range list.Items {
		ref, _, _ := unstructured.NestedStringMap(hpa.Object, "spec", "scaleTargetRef") // validated by the API server
		kind := schema.FromAPIVersionAndKind(ref["apiVersion"], ref["kind"])
		targets[manifest.Key{Group: kind.Group, Kind: kind.Kind, Namespace: hpa.GetNamespace(), Name: ref["name"]}] = true
	}
	return targets, nil
}

// yieldReplicas edits obj so that applying it leaves spec.replicas to an autoscaler.
//
// Once the autoscaler has scaled, it owns the field, and obj omits it. Until then
// Manager owns it, and omitting it would reset it to 1. Zero replicas are always applied: that
// is the way to stop an autoscaled workload, and the autoscaler respects it.
func (r *round) yieldReplicas(ctx context.Context, gvr schema.GroupVersionResource, obj *unstructured.Unstructured) error {
	replicas, hasReplicas, _ := unstructured.NestedInt64(obj.Object, "spec", "replicas")
	if hasReplicas && replicas == 0 {
		return nil
	}
	live, err := r.dynamic.Resource(gvr).Namespace(obj.GetNamespace()).Get(ctx, obj.GetName(), metav1.GetOptions{})
	if err != nil {
		return err
	}
	if !parseFields(ownedFields(live)).Has(fieldpath.MakePathOrDie("spec", "replicas")) {
		unstructured.RemoveNestedField(obj.Object, "spec", "replicas")
		return nil
	}
	obj.SetResourceVersion(live.GetResourceVersion()) // conflict if the autoscaler scales in the meantime
	current, _, _ := unstructured.NestedInt64(live.Object, "spec", "replicas")
	if !hasReplicas && current > 0 {
		mapping(obj.Object, "spec")["replicas"] = current
	}
	return nil
}
