package applier

import (
	"context"
	"encoding/json"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/metadata"
)

// staleStrategy returns the name of obj's update strategy field if err is only
// about its rollingUpdate defaults, and "" otherwise.
//
// Server-side apply cannot change the strategy to Recreate or OnDelete: no manager
// owns the defaults, so they remain, and they are invalid for those types.
func staleStrategy(obj *unstructured.Unstructured, err error) string {
	causes := detailsOf(err).Causes
	if len(causes) != 1 || obj.GroupVersionKind().Group != "apps" {
		return ""
	}
	for _, name := range []string{"strategy", "updateStrategy"} {
		if causes[0].Field == "spec."+name+".rollingUpdate" {
			return name
		}
	}
	return ""
}

// switchStrategy sets the type of the update strategy and clears its defaults in
// one update, and then applies obj.
func switchStrategy(ctx context.Context, client metadata.ResourceInterface, obj *unstructured.Unstructured, field string) (*object, error) {
	merge := func(patch map[string]any) (*object, error) {
		data, err := json.Marshal(patch)
		if err != nil {
			return nil, err
		}
		return client.Patch(ctx, obj.GetName(), types.MergePatchType, data, metav1.PatchOptions{FieldManager: Manager})
	}

	spec := mapping(obj.Object, "spec")
	strategyType := mapping(spec, field)["type"]
	strategy := map[string]any{"type": strategyType, "rollingUpdate": nil}
	patch := map[string]any{"spec": map[string]any{field: strategy}}
	// A resource version in obj is a precondition (see yieldReplicas). The update must meet it, and
	// the apply must then expect the version that the update created.
	precondition := obj.GetResourceVersion()
	if precondition != "" {
		patch["metadata"] = map[string]any{"resourceVersion": precondition}
	}
	switched, err := merge(patch)
	if err != nil {
		return nil, err
	}
	if precondition != "" {
		obj.SetResourceVersion(switched.ResourceVersion)
	}

	now, err := serverSideApply(ctx, client, obj)
	if err != nil {
		return nil, err
	}

	// The update became a second owner of the type. Unless that ownership is dropped, the type would
	// remain set after it is removed from the document.
	owners := slices.DeleteFunc(now.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == Manager && m.Operation == metav1.ManagedFieldsOperationUpdate
	})
	return merge(map[string]any{"metadata": map[string]any{"managedFields": owners}})
}
