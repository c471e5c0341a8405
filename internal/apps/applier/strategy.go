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

// switchStrategy sets the type of obj's update strategy, and then applies obj. The apply fails once if obj has a
// resource version (see yieldReplicas).
func switchStrategy(ctx context.Context, client metadata.ResourceInterface, obj *unstructured.Unstructured, field string) (*object, error) {
	strategyType, _, _ := unstructured.NestedString(obj.Object, "spec", field, "type")
	if err := setStrategy(ctx, client, obj.GetName(), field, strategyType); err != nil {
		return nil, err
	}
	return serverSideApply(ctx, client, obj)
}

// setStrategy sets the type of a workload's update strategy and clears its defaults in one update. No field
// manager owns the type afterwards.
func setStrategy(ctx context.Context, client metadata.ResourceInterface, name, field, strategyType string) error {
	merge := func(patch map[string]any) (*object, error) {
		data, err := json.Marshal(patch)
		if err != nil {
			return nil, err
		}
		return client.Patch(ctx, name, types.MergePatchType, data, metav1.PatchOptions{FieldManager: Manager})
	}

	strategy := map[string]any{"type": strategyType, "rollingUpdate": nil}
	switched, err := merge(map[string]any{"spec": map[string]any{field: strategy}})
	if err != nil {
		return err
	}

	// The update became an owner of the type, so the type would remain set after it is removed from the
	// document. That ownership is dropped at once, because a failed apply is retried without this function.
	owners := slices.DeleteFunc(switched.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == Manager && m.Operation == metav1.ManagedFieldsOperationUpdate
	})
	_, err = merge(map[string]any{"metadata": map[string]any{"managedFields": owners}})
	return err
}
