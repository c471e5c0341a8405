package applier

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/holdfast-dev/holdfast/internal/kube/manifest"
)

// prune deletes or releases the managed objects that have no document.
func (r *round) prune(ctx context.Context) {
	keys := slices.DeleteFunc(slices.Collect(maps.Keys(r.live)), func(key manifest.Key) bool {
		_, desired := r.desired[key]
		return desired || r.live[key].DeletionTimestamp != nil
	})
	slices.SortFunc(keys, func(a, b manifest.Key) int {
		return cmp.Or(compareKinds(kindOf(b), kindOf(a)), cmp.Compare(a.String(), b.String()))
	})
	retained := map[manifest.Key]bool{}
	guard := dataGuard{round: r}
	for _, key := range keys {
		reason, err := r.pruneOne(ctx, &guard, key, r.live[key])
		switch {
		case errors.Is(err, errNotObserved):
			r.retry = true
		case err != nil:
			r.failed(ctx, key.String(), err)
		case reason != "":
			retained[key] = true
			if !r.retained[key] {
				r.cfg.Log.Info("retaining an object that was removed from the manifest directory", "object", key.String(), "reason", reason)
			}
		}
	}
	r.retained = retained
}

// pruneOne prunes an object, or returns the reason to retain it.
func (r *round) pruneOne(ctx context.Context, guard *dataGuard, key manifest.Key, obj *object) (reason string, err error) {
	if r.notCreated[origin{obj.Annotations[FileAnnotation], kindOf(key)}] {
		return "the document that may replace it was rejected", nil
	}
	if obj.Labels[Label] == LabelAdopted {
		return "", r.release(ctx, key)
	}
	if reason, err := guard.check(ctx, key, obj); reason != "" || err != nil {
		return reason, err
	}
	err = r.metadata.Resource(r.resources[kindOf(key)].gvr).Namespace(key.Namespace).Delete(ctx, key.Name, metav1.DeleteOptions{
		Preconditions: &metav1.Preconditions{UID: &obj.UID}, PropagationPolicy: new(metav1.DeletePropagationBackground),
	})
	if err != nil && !apierrors.IsNotFound(err) {
		return "", err
	}
	r.cfg.Log.Info("deleted an object that was removed from the manifest directory", "object", key.String())
	return "", nil
}

// release gives up the fields of an adopted object. If the object would be invalid
// without them, it keeps them and loses only the label and annotation.
func (r *round) release(ctx context.Context, key manifest.Key) error {
	gvr := r.resources[kindOf(key)].gvr
	client := r.metadata.Resource(gvr).Namespace(key.Namespace)
	empty, err := json.Marshal(map[string]any{
		"apiVersion": gvr.GroupVersion().String(), "kind": key.Kind,
		// With the UID, the apply cannot create the object if it was just deleted.
		"metadata": map[string]any{"name": key.Name, "uid": r.live[key].UID},
	})
	if err != nil {
		return err
	}
	_, err = client.Patch(ctx, key.Name, types.ApplyPatchType, empty, metav1.PatchOptions{FieldManager: Manager, Force: new(true)})
	if apierrors.IsInvalid(err) {
		unmark := fmt.Appendf(nil, `{"metadata":{"labels":{%q:null},"annotations":{%q:null}}}`, Label, FileAnnotation)
		_, err = client.Patch(ctx, key.Name, types.MergePatchType, unmark, metav1.PatchOptions{FieldManager: Manager})
	}
	if err != nil {
		return err
	}
	r.cfg.Log.Info("released an adopted object that was removed from the manifest directory", "object", key.String())
	return nil
}
