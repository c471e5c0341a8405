package applier

import (
	"context"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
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

// setStrategy sets the type of a workload's update strategy and clears its defaults in one update. No field
// manager owns the type afterwards.
func (s session) setStrategy(ctx context.Context, key manifest.Key, field, strategyType string) error {
	strategy := map[string]any{"type": strategyType, "rollingUpdate": nil}
	switched, err := s.mergePatch(ctx, key, map[string]any{"spec": map[string]any{field: strategy}})
	if err != nil {
		return err
	}

	// The update became an owner of the type, so the type would remain set after it is removed from the
	// document. That ownership is dropped at once, because a failed apply is retried without this function.
	owners := slices.DeleteFunc(switched.ManagedFields, func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == Manager && m.Operation == metav1.ManagedFieldsOperationUpdate
	})
	return s.patchMetadata(ctx, key, map[string]any{"managedFields": owners})
}
